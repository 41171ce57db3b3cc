"""Helpers for the tests of `weave connect` and `weave forget`, on agents that keep their targets when they restart."""

from itertools import combinations

from core.health.diagnostic import ReportedProblem
from core.views.problem_list import all_problems
from sim.actions import ForgetTarget, HostIndex, Kill, Start
from sim.checks.working_paths import are_connected
from sim.expected.groups import group_of
from sim.scenario import HostSpec
from tests.sim.sites import network_of, replica_of, status_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork

D = HostIndex(3)
TWO_GROUPS = (HostSpec("a", (B,)), HostSpec("b", (A, C)), HostSpec("c"), HostSpec("d", (C,)))
"""Only the target of b joins a and b to c and d."""
STAR = (HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A,)), HostSpec("d", (A,)))


def joined(hosts: tuple[HostSpec, ...] = TWO_GROUPS, **fields: object) -> SimulatedNetwork:
    """Return a settled network."""
    network = network_of(hosts, **{"kernels": False, "allow": ("amnesia",), "resume": True, **fields})
    network.run.snapshot_every_ms = 10_000
    network.wait(40_000)
    return network


def forget(network: SimulatedNetwork, host: HostIndex, target: HostIndex) -> str:
    """Run `weave forget`, and return what it prints."""
    network.perform(ForgetTarget(host, target))
    network.wait(3_000)
    return printed(network, host)


def printed(network: SimulatedNetwork, host: HostIndex) -> str:
    return network.simulation.expected.replies[host][-1].removeprefix("operate: ")


def restart_all(network: SimulatedNetwork) -> str:
    """Restart all running agents, and return the networks that they then form."""
    hosts = [HostIndex(host.index) for host in network.simulation.up()]
    network.perform(*map(Kill, hosts), *map(Start, hosts))
    network.wait(40_000)
    return networks(network)


def networks(network: SimulatedNetwork) -> str:
    """Return the networks of the running hosts, as in `a b | c d`."""
    hosts = network.simulation.up()
    pairs = [(one.index, other.index) for one, other in combinations(hosts, 2) if are_connected(one, other)]
    groups = dict.fromkeys(tuple(sorted(group_of(host.index, pairs))) for host in hosts)
    return " | ".join(" ".join(network.world.hosts[index].name for index in group) for group in groups)


def problems_of(network: SimulatedNetwork, host: HostIndex) -> list[ReportedProblem]:
    return list(all_problems(status_of(network, host), replica_of(network, host).facts))
