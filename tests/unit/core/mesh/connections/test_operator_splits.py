"""Tests which hosts `weave forget` separates. `tests/sim/test_separation.py` adds restarts and restores."""

import pytest

from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.health.problems import Problem
from core.mesh.connections.operator_splits import UNDECIDED_MS
from sim.actions import ConnectTo, ForgetTarget, HostIndex, Kill, Retire
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.sim.operators import STAR, TWO_GROUPS, D, forget, printed, problems_of
from tests.sim.sites import replica_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

SEPARATED = "these groups are now separated, and will not reconnect once their connections close:\n"
NOBODY_SEPARATED = "nobody is separated by this command, because other targets still join these hosts\n"


def connected(hosts: tuple[HostSpec, ...]) -> SimulatedNetwork:
    network = SimulatedNetwork(hosts, kernels=False, resume=True)
    network.wait(3_000)
    return network


@pytest.mark.parametrize(
    ("hosts", "target", "output"),
    [
        (TWO_GROUPS, C, f"{SEPARATED}  a, b\n  c, d\nto undo this, run: weave connect 10.0.0.3\n"),
        (STAR, A, f"{SEPARATED}  a, c, d\n  b\nto undo this, run: weave connect 10.0.0.1\n"),
        (TWO_GROUPS, A, NOBODY_SEPARATED),
    ],
    ids=["only target between two groups", "client of a server", "mutual targets"],
)
def test_forget_prints_the_groups_that_it_separates(
    hosts: tuple[HostSpec, ...], target: HostIndex, output: str
) -> None:
    assert forget(connected(hosts), B, target) == output


def test_simultaneous_commands_on_two_hosts_print_the_same_groups() -> None:
    network = connected(STAR)
    network.perform(ForgetTarget(C, A), ForgetTarget(D, A))
    network.wait(3_000)
    output = f"{SEPARATED}  a, b\n  c, d\nto undo this, run: weave connect 10.0.0.1\n"
    assert [printed(network, C), printed(network, D)] == [output, output]


@pytest.mark.parametrize(
    ("host", "target", "warnings"),
    [(B, C, 0), (D, A, 0), (C, D, 4)],
    ids=["forgotten target", "other target across the groups", "target within a group"],
)
def test_all_hosts_warn_until_a_target_joins_the_groups(host: HostIndex, target: HostIndex, warnings: int) -> None:
    network = connected(TWO_GROUPS)
    forget(network, B, C)
    network.perform(ConnectTo(host, target))
    network.wait(2_000)
    kinds = [problem.kind for index in (A, B, C, D) for problem in problems_of(network, index)]
    assert kinds == [Problem.PEERS_SEPARATED] * warnings


def test_only_its_own_group_holds_the_links_to_a_stopped_agent() -> None:
    network = connected(TWO_GROUPS)
    forget(network, B, C)
    network.perform(Kill(D))
    network.wait(2_000)
    key = link_key(peer_name(D))
    links = [replica_of(network, host).facts.get(peer_name(host), key, LinkRecord) for host in (A, B, C)]
    assert [link is not None for link in links] == [False, False, True]


def test_old_command_that_separated_nobody_does_not_count_for_a_later_one() -> None:
    network = connected(STAR)
    network.perform(ConnectTo(B, C))
    network.wait(2_000)
    assert forget(network, B, A) == NOBODY_SEPARATED
    assert all(network.perform(Retire(C)))
    network.wait(UNDECIDED_MS)
    assert forget(network, D, A).startswith(f"{SEPARATED}  a, b\n  d\n")
