"""Simulates users who write one policy or service on both sides of a partition, or straight after a restart."""

from collections.abc import Callable, Iterator
from functools import partial

from sim.action import Action, HostIndex
from sim.faults.generator import REPAIR_MS, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import Kill, Start
from sim.faults.policies import POLICIES_MAX, SPECS, ApplyPolicy, RemovePolicy
from sim.faults.services import BindService, Export, RemoveService

SERVICE = 900
"""The number of the service that all hosts change. No other generator uses it."""
NAMESPACED_SPECS = tuple(index for index, spec in enumerate(SPECS) if "tier" not in spec)
"""A ClusterNetworkPolicy of the same name is another policy."""
SPREAD_MS = (300, 2_000)
"""Time in which a change usually reaches the connected hosts."""

Change = Callable[[HostIndex], Action]
"""Draws a command for one name on a host."""


def conflicts(context: GeneratorContext) -> Iterator[Action]:
    """Write one name equally on two hosts, as Ansible would. Then change it on both while they are apart."""
    entropy = context.entropy
    for pair in context.pair():
        change: Change
        if context.simulation.scenario.kernels and entropy.random() < 0.5:
            change = partial(_service_change, context)
            yield from (Export(host, SERVICE, is_everywhere=True) for host in pair)
        else:
            policy, spec = entropy.randint(1, POLICIES_MAX), entropy.choice(NAMESPACED_SPECS)
            change = partial(_policy_change, context, policy)
            yield from (ApplyPolicy(host, policy, spec) for host in pair)
        separation = entropy.choice((_in_a_partition, _around_a_restart))
        context.later(SPREAD_MS, partial(separation, context, pair, change))


def _in_a_partition(context: GeneratorContext, pair: tuple[HostIndex, HostIndex], change: Change) -> Iterator[Action]:
    yield Split(pair[:1])
    yield from map(change, pair)
    context.later(SPREAD_MS, lambda: map(change, context.entropy.sample(pair, context.entropy.randint(0, 2))))
    context.later(REPAIR_MS[0], lambda: iter((Heal(),)))


def _around_a_restart(context: GeneratorContext, pair: tuple[HostIndex, HostIndex], change: Change) -> Iterator[Action]:
    returning, other = pair
    if context.simulation.world.hosts[returning].replica is not None:
        yield from (Kill(returning), change(other))
        context.later(SPREAD_MS, lambda: iter((Start(returning), change(returning))))


def _policy_change(context: GeneratorContext, policy: int, host: HostIndex) -> Action:
    update = ApplyPolicy(host, policy, context.entropy.choice(NAMESPACED_SPECS))
    return context.entropy.choice((update, update, RemovePolicy(host, policy)))


def _service_change(context: GeneratorContext, host: HostIndex) -> Action:
    container = context.user(context.simulation.world.hosts[host], is_attached=True)
    changes = (Export(host, SERVICE, container), BindService(host, SERVICE, container), RemoveService(host, SERVICE))
    return context.entropy.choice(changes)
