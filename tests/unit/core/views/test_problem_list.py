"""Tests which states the agent reports as problems, and which problems are alarms."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.config import WEAVE_NET, SeedMode
from core.dns.status import DnsServerStatus
from core.health.diagnostic import ERROR, WARNING
from core.health.problems import Problem
from core.mesh.status import OURSELF, ConnectionStatus
from core.views.problem_list import alarms, list_problems
from tests.unit.core.views.statuses import failed, link, status_with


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
    (reported,) = list_problems(status)
    assert reported.verdict == verdict
    assert text in f"{reported.result}; {reported.advice}"
    assert alarms(status) == ((reported.result,) if verdict == ERROR else ())


@pytest.mark.parametrize("has_failed", [False, True])
def test_dns_server_problem_is_an_alarm_only_if_its_process_failed(has_failed: bool) -> None:
    status = replace(status_with(), server=DnsServerStatus((), (), "why", has_failed))
    assert [item.result for item in list_problems(status)] == ["DNS server: why"]
    assert bool(alarms(status)) == has_failed


def test_a_weave_net_router_is_a_problem_except_during_a_migration() -> None:
    status = status_with(failed("the peer runs Weave Net", Problem.WEAVE_NET_PEER))
    assert ["weave import" in item.advice for item in list_problems(status)] == [True]
    assert list_problems(replace(status, config=replace(status.config, seed=SeedMode("seed", (WEAVE_NET,))))) == ()
