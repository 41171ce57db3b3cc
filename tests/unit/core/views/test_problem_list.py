"""Tests which states the agent reports as problems, and which problems are alarms."""

from dataclasses import replace

import pytest

from core.config import WEAVE_NET, SeedMode
from core.dns.status import DnsServerStatus
from core.events import LinkDown, LinkUp
from core.facts.keys import link_key
from core.facts.types import LinkRecord, gone
from core.health.diagnostic import ERROR, WARNING
from core.health.problems import Problem
from core.mesh.status import OURSELF, PUNCHED, ConnectionStatus
from core.types import HostPort, Instant, LinkId, PeerName
from core.views.problem_list import alarms, all_problems, list_notices, list_problems
from tests.unit.core.playbook import HIGH, LAN, Playbook, config, hello
from tests.unit.core.views.history import past_of
from tests.unit.core.views.statuses import failed, link, status_with
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts


@pytest.mark.parametrize(
    "statuses",
    [
        [failed(f"{OURSELF}, will not retry", Problem.OWN_ADDRESS)],
        [link("fastdp", "")],
        [link("sleeve", "fastdp: no VXLAN arrives", Problem.VXLAN_BLOCKED)],
        [failed("it is not a weavenet agent", Problem.NOT_A_PEER, 40000)],
        [link("sleeve", "fastdp: disabled on this host", Problem.TRANSPORT_DISABLED)],
        [failed("its password is another one", Problem.WRONG_PASSWORD, 40000), link("fastdp", "")],
    ],
)
def test_intended_or_recovered_connection_states_are_not_problems(statuses: list[ConnectionStatus]) -> None:
    assert list_problems(status_with(*statuses)) == ()


@pytest.mark.parametrize(
    ("statuses", "verdict", "text"),
    [
        (
            [failed("dial tcp 10.0.0.5: no route to host", Problem.HOST_UNREACHABLE)],
            WARNING,
            "6783: no route to host; if that host answers pings",
        ),
        (
            [failed("its password is another one", Problem.WRONG_PASSWORD, port) for port in (40000, 40001)],
            WARNING,
            "the same password",
        ),
        (
            [link("stream", "sleeve: nothing arrives", Problem.SLEEVE_BLOCKED)],
            WARNING,
            "the transport stream, with MTU 1300 (sleeve: nothing arrives)",
        ),
        ([link("", "fastdp: no answer to probes yet", Problem.NOT_PROBED)], WARNING, "does not pass"),
        (
            [
                link(
                    "",
                    "fastdp: no VXLAN arrives; sleeve: nothing arrives",
                    Problem.VXLAN_BLOCKED,
                    Problem.SLEEVE_BLOCKED,
                )
            ],
            ERROR,
            "does not pass",
        ),
    ],
)
def test_problem_is_listed_once_and_is_an_alarm_only_if_severe(
    statuses: list[ConnectionStatus], verdict: str, text: str
) -> None:
    status = status_with(*statuses)
    (reported,) = list_problems(status)
    assert reported.verdict == verdict
    assert text in f"{reported.result}; {reported.advice}"
    assert alarms(status) == ((reported.result,) if verdict == ERROR else ())


@pytest.mark.parametrize("has_failed", [False, True])
def test_dns_server_problem_is_an_alarm_only_if_its_process_failed(has_failed: bool) -> None:
    status = replace(status_with(), server=DnsServerStatus((), (), "why", has_failed))
    assert [item.result for item in list_problems(status)] == ["DNS server: why"]
    assert bool(alarms(status)) == has_failed


def test_leaving_port_53_to_another_dns_server_is_only_a_notice() -> None:
    status = replace(status_with(), server=DnsServerStatus((), (), "why", has_only_yielded=True))
    assert (list_problems(status), [item.result for item in list_notices(status)]) == ((), ["DNS server: why"])


def test_a_weave_net_router_is_a_problem_except_during_a_migration() -> None:
    status = status_with(failed("the peer runs Weave Net", Problem.WEAVE_NET_PEER))
    assert ["weave import" in item.advice for item in list_problems(status)] == [True]
    assert list_problems(replace(status, config=replace(status.config, seed=SeedMode("seed", (WEAVE_NET,))))) == ()


def problems_of(sample: Hosts, *connections: ConnectionStatus) -> list[tuple[str, str]]:
    past = past_of(sample)
    status = past.describe()
    status = replace(status, mesh=replace(status.mesh, connections=(*status.mesh.connections, *connections)))
    return [(problem.kind, problem.subject) for problem in all_problems(status, past.context.facts)]


def failed_to_cat(code: Problem) -> ConnectionStatus:
    return replace(failed("why", code), address="192.0.2.3:6783")


@pytest.mark.parametrize("code", [Problem.CONNECT_TIMEOUT, Problem.CONNECTION_REFUSED, Problem.HOST_UNREACHABLE])
def test_failed_connection_to_a_relayed_host_is_a_problem_only_once_that_host_is_unreachable(code: Problem) -> None:
    sample = Hosts()
    sample.attach(CAT, "db", "10.32.0.200")
    assert problems_of(sample, failed_to_cat(code)) == []
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    assert problems_of(sample, replace(failed_to_cat(code), expected=CAT)) == [(Problem.PEER_UNREACHABLE, "cat")]


def test_wrong_password_is_a_problem_although_the_host_is_reached_through_a_relay() -> None:
    assert problems_of(Hosts(), failed_to_cat(Problem.WRONG_PASSWORD)) == [(Problem.WRONG_PASSWORD, "192.0.2.3")]


def test_sleeve_is_a_notice_with_its_cause() -> None:
    (notice,) = list_notices(status_with(link("sleeve", "fastdp: no VXLAN arrives", Problem.VXLAN_BLOCKED)))
    assert "sleeve, with MTU 1300 (fastdp: no VXLAN arrives)" in notice.result


def test_problems_of_an_application_are_listed_until_they_are_corrected() -> None:
    sample = Hosts()
    sample.run(ANN, "blog-db-1", "10.32.0.1", has_volume=True)
    sample.run(BOB, "blog-db-1", "10.32.0.130", has_volume=True)
    sample.run(CAT, "blog-api-1", "10.32.0.200", state="unhealthy")
    assert problems_of(sample) == [(Problem.CONTAINER_UNHEALTHY, "blog-api-1"), (Problem.VOLUME_SPLIT, "blog/db")]
    assert alarms(past_of(sample).describe()) == ()
    sample.run(BOB, "blog-db-1", "10.32.0.130", has_volume=True, state="stopped")
    sample.run(CAT, "blog-api-1", "10.32.0.200")
    assert problems_of(sample) == []


def test_wrong_password_is_forgotten_once_that_host_has_connected() -> None:
    host = Playbook(config(lan_prefixes=LAN))
    host.start()

    def connect(number: int) -> None:
        host.happens(LinkUp(LinkId(number), False, HostPort("192.0.2.2", 40_000), None, f"{number:016x}", False))

    def failures() -> list[Problem]:
        lines = host.replica.describe(Instant(host.now_ms, 0)).mesh.connections
        return [line.code for line in lines if line.state == "failed"]

    connect(1)
    host.happens(LinkDown(LinkId(1), "wrong password", code=Problem.WRONG_PASSWORD))
    host.advance(120_000)
    assert failures() == [Problem.WRONG_PASSWORD]
    connect(2)
    host.hears(2, hello(HIGH))
    assert failures() == []


def test_advice_for_a_silent_host_is_not_about_speed() -> None:
    silent = link("", "why", Problem.ESP_UNSUPPORTED, Problem.SLEEVE_BLOCKED, Problem.STREAM_FAILED)
    (problem,) = list_problems(status_with(silent))
    assert problem.advice == "allow TCP 6783, UDP 6783 and UDP 6784 between the hosts, in both directions"


@pytest.mark.parametrize("named_as", ["", "10.0.0.5"], ids=["discovered", "configured"])
@pytest.mark.parametrize(("hop", "advice"), [(BOB, "other hosts reach its agent"), (HIGH, "start the agent")])
def test_agent_that_other_hosts_reach_need_not_be_started(hop: PeerName, advice: str, named_as: str) -> None:
    """A route without a relay is a held link, whose agent may have stopped."""
    refused = replace(failed("connection refused", Problem.CONNECTION_REFUSED), expected=HIGH, named_as=named_as)
    status = status_with(refused)
    peers = (*status.mesh.peers, replace(status.mesh.peers[0], peer=HIGH, is_reachable=True))
    status = replace(status, mesh=replace(status.mesh, peers=peers, next_hops=((HIGH, hop),)))
    (notice,) = list_notices(status)
    assert notice.advice.startswith(advice)


def test_agent_at_the_other_end_of_a_punched_link_need_not_be_started() -> None:
    refused = replace(failed("connection refused", Problem.CONNECTION_REFUSED), expected=HIGH, named_as="10.0.0.5")
    status = status_with(refused, replace(link("sleeve", ""), peer=HIGH, attributes=(PUNCHED,)))
    peers = (*status.mesh.peers, replace(status.mesh.peers[0], peer=HIGH, is_reachable=True))
    status = replace(status, mesh=replace(status.mesh, peers=peers, next_hops=((HIGH, HIGH),)))
    (notice,) = list_notices(status)
    assert notice.advice.startswith("other hosts reach its agent")
