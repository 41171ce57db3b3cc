"""Tests which states the agent reports as problems, and which problems are alarms."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.config import WEAVE_NET, SeedMode
from core.dns.status import DnsServerStatus
from core.health.diagnostic import ERROR, WARNING
from core.health.problems import Problem
from core.mesh.status import OURSELF, ConnectionStatus
from core.types import Instant
from core.views.problem_list import alarms, list_problems
from core.views.status import Status
from tests.unit.core.playbook import HIGH, Playbook


def status_with(*statuses: ConnectionStatus) -> Status:
    host = Playbook()
    host.start()
    status = host.replica.describe(Instant(host.now_ms, 0))
    return replace(status, mesh=replace(status.mesh, connections=statuses))


def failed(reason: str, code: Problem, port: int = 6783) -> ConnectionStatus:
    return ConnectionStatus(f"10.0.0.5:{port}", port < 32768, "failed", None, "", reason, (), None, code=code)


def link(transport: str, why: str, *codes: Problem) -> ConnectionStatus:
    state, attributes = "established" if transport else "pending", (("mtu", 1300), ("name", transport))
    return ConnectionStatus("10.0.0.5:6783", True, state, HIGH, "host2", "", attributes, None, why, path_codes=codes)


@pytest.mark.parametrize(
    "statuses",
    [
        [failed(f"{OURSELF}, will not retry", Problem.OWN_ADDRESS)],
        [link("fastdp", "")],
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
            [link("sleeve", "fastdp: no VXLAN arrives", Problem.VXLAN_BLOCKED)],
            WARNING,
            "slower sleeve, with MTU 1300 (fastdp: no VXLAN arrives)",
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
    (reported,) = list_problems(replace(status, alarms=alarms(status)))
    assert reported.verdict == verdict
    assert text in f"{reported.result}; {reported.advice}"
    assert alarms(status) == ((reported.result,) if verdict == ERROR else ())


@pytest.mark.parametrize("has_failed", [False, True])
def test_dns_server_problem_is_an_alarm_only_if_its_process_failed(has_failed: bool) -> None:
    status = replace(status_with(), server=DnsServerStatus((), (), "why", has_failed))
    assert [item.result for item in list_problems(status)] == ["DNS server: why"]
    assert bool(alarms(status)) == has_failed


MISLEADING = "connection refused, i/o timeout, password, no route to host"


@pytest.mark.parametrize(
    ("connection", "expected", "unexpected"),
    [
        (link("sleeve", MISLEADING, Problem.ESP_BLOCKED), "IP protocol 50", "UDP"),
        (link("sleeve", MISLEADING, Problem.PATH_MTU), "--mtu", "UDP"),
        (link("sleeve", MISLEADING, Problem.BEHIND_NAT), "NAT", "UDP"),
        (link("sleeve", MISLEADING, Problem.VXLAN_BLOCKED), "UDP 6784", "6783"),
        (link("sleeve", MISLEADING, Problem.ESP_UNSUPPORTED), "still encrypted", "UDP"),
        (link("stream", MISLEADING, Problem.TRANSPORT_DISABLED, Problem.SLEEVE_BLOCKED), "UDP 6783", "6784"),
        (link("", MISLEADING, Problem.ESP_BLOCKED, Problem.SLEEVE_BLOCKED, Problem.NOT_PROBED), "UDP 6783", "wait"),
        (failed(MISLEADING, Problem.CONNECTION_STALLED), "ping -M do -s SIZE 10.0.0.5", "UDP"),
        (failed(MISLEADING, Problem.THROTTLED), "wait", "password"),
        (failed(MISLEADING, Problem.LOOKUP_FAILED), "DNS", "UDP"),
        (failed(MISLEADING, Problem.CONNECT_TIMEOUT, 7000), "TCP 7000, UDP 7000 and UDP 7001", "6783"),
        (failed(MISLEADING, Problem.UNKNOWN), "weave status connections", "UDP"),
    ],
)
def test_advice_follows_the_code_and_not_the_message(
    connection: ConnectionStatus, expected: str, unexpected: str
) -> None:
    (problem,) = list_problems(status_with(connection))
    assert problem.code in (connection.code, *connection.path_codes)
    assert expected in problem.advice
    assert unexpected not in problem.advice


def test_a_weave_net_router_is_a_problem_except_during_a_migration() -> None:
    status = status_with(failed("the peer runs Weave Net", Problem.WEAVE_NET_PEER))
    assert ["weave import" in item.advice for item in list_problems(status)] == [True]
    assert list_problems(replace(status, config=replace(status.config, seed=SeedMode("seed", (WEAVE_NET,))))) == ()
