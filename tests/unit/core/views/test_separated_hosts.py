"""Tests the warning about hosts that `weave forget` has separated from this one."""

from dataclasses import replace

import pytest

from core.facts.keys import forgotten_key
from core.facts.types import ForgottenRecord, put
from core.health.diagnostic import ReportedProblem
from core.health.problems import Problem
from core.types import Instant, PeerName
from core.views.problem_list import all_problems
from tests.unit.core.compose.compose_hosts import ComposeHosts
from tests.unit.core.contexts import context_of, publish
from tests.unit.core.playbook import HIGH, LOW, ME

VPS, HOME, THIRD = ME, HIGH, LOW
WITHOUT_ADDRESS = "run 'weave connect' with the address of home"


def warnings(hosts: ComposeHosts, *forgotten: tuple[PeerName, PeerName, bool]) -> list[ReportedProblem]:
    """Return the warnings of `vps`, from which `home` is separated, after hosts have forgotten others."""
    status = hosts.vps.replica.describe(Instant(0, 0))
    status = replace(status, mesh=replace(status.mesh, separated=(HOME,)))
    context = context_of()
    for host, peer, separates in forgotten:
        publish(context, host, put(forgotten_key(peer), ForgottenRecord("192.0.2.7", separates)))
    return [problem for problem in all_problems(status, context.facts) if problem.kind == Problem.PEERS_SEPARATED]


def test_separated_host_is_reported_only_while_it_is_connected() -> None:
    hosts = ComposeHosts()
    (warning,) = warnings(hosts)
    assert "has separated this host from home: the connections are open" in warning.result
    hosts.disconnect()
    assert warnings(hosts) == []


@pytest.mark.parametrize(
    ("host", "forgotten", "separates", "command"),
    [
        (VPS, HOME, True, "run 'weave connect 192.0.2.7' on vps"),
        (HOME, VPS, True, "run 'weave connect 192.0.2.7' on home"),
        (THIRD, HOME, True, "run 'weave connect 192.0.2.7' on 02:00:00:00:00:01"),
        (VPS, HOME, False, WITHOUT_ADDRESS),
        (VPS, THIRD, True, WITHOUT_ADDRESS),
    ],
)
def test_advice_reverses_the_command_that_separated_the_hosts(
    host: PeerName, forgotten: PeerName, separates: bool, command: str
) -> None:
    (warning,) = warnings(ComposeHosts(), (host, forgotten, separates))
    assert warning.advice.startswith(f"to stay together, {command};")
