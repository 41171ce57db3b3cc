"""Simulates the restore of a server that dials no peer, and that runs on its backup before any peer is back."""

from collections.abc import Iterator
from functools import partial

from sim.action import Action, HostIndex
from sim.faults import docker_plugin, policies
from sim.faults.concurrent_writes import NAMESPACED_SPECS
from sim.faults.disks import BackUp, RollBack
from sim.faults.generator import REPAIR_MS, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import Kill, Start

SERVER = HostIndex(0)
STALE_PROBABILITY = 0.4
"""Probability that the last host misses the changes after the backup, and is the first to reconnect."""
SPREAD_MS = (1_100, 2_500)
"""Time for a change to reach the other hosts' disks. Meanwhile, the server should not give addresses away."""
ALONE_MS = (16_000, 18_000)
"""Time until a host that reaches no peer has stopped waiting for one, and saves its changes."""
RESTART_PROBABILITY = 0.7


def restores(context: GeneratorContext) -> Iterator[Action]:
    """Apply a policy on the server. Then back the server up, change or remove the policy, and restore the backup."""
    if context.simulation.can_call(context.simulation.world.hosts[SERVER]):
        return
    policy, spec = context.entropy.randint(1, policies.POLICIES_MAX), context.entropy.randrange(len(policies.SPECS))
    yield policies.ApplyPolicy(SERVER, policy, spec)
    context.later(SPREAD_MS, partial(_back_up, context, policy, spec))


def _back_up(context: GeneratorContext, policy: int, spec: int) -> Iterator[Action]:
    hosts = context.simulation.world.hosts
    if not context.simulation.is_in_agreement():
        return
    yield BackUp(SERVER)
    stale = (HostIndex(len(hosts) - 1),) if len(hosts) > 2 and context.entropy.random() < STALE_PROBABILITY else ()
    if stale:
        yield Split(stale)
    changes = (policies.ApplyPolicy(SERVER, policy, spec + 1), policies.RemovePolicy(SERVER, policy))
    yield context.entropy.choice(changes)
    context.later(SPREAD_MS, partial(_restore, context, stale))


def _restore(context: GeneratorContext, stale: tuple[HostIndex, ...]) -> Iterator[Action]:
    yield from (RollBack(SERVER), Heal(), Split((SERVER, *stale)), Start(SERVER))
    yield from docker_plugin.restart_all(context, context.simulation.world.hosts[SERVER])
    context.later(REPAIR_MS[0], lambda: iter((Heal(),)))


def short_restore(context: GeneratorContext) -> Iterator[Action]:
    """Restore the server from a backup that lacks only one change of a policy. It then changes that policy again.

    The server may thereby overwrite every fact whose sequence number it has reused. It may also restart meanwhile.
    """
    specs = context.entropy.sample(NAMESPACED_SPECS, 4)
    first, lost, *later = (policies.ApplyPolicy(SERVER, 1, spec) for spec in specs)
    restart = [(ALONE_MS, (Kill(SERVER), Start(SERVER)))] * (context.entropy.random() < RESTART_PROBABILITY)
    steps: list[tuple[tuple[int, int], tuple[Action, ...]]] = [
        (SPREAD_MS, (BackUp(SERVER), lost)),
        (SPREAD_MS, (RollBack(SERVER), Split((SERVER,)), Start(SERVER), later[0])),
        *restart,
        (ALONE_MS, (later[1],)),
        (SPREAD_MS, (Heal(),)),
    ]
    yield first
    delay_ms = 0
    for span_ms, actions in steps:
        delay_ms += context.entropy.randint(*span_ms)
        context.later((delay_ms, delay_ms), partial(iter, actions))
