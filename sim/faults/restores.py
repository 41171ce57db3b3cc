"""Simulates the restore of a server that dials no peer, and that boots with its containers before any peer is back."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from sim.action import Action, HostIndex
from sim.faults import docker_plugin, policies
from sim.faults.disks import BackUp, RollBack
from sim.faults.generator import PAUSE_MS, REPAIR_MS, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import Start

SERVER = HostIndex(0)
STALE_PROBABILITY = 0.4
"""Probability that the last host misses the changes after the backup, and is the first to reconnect."""


def restores(context: GeneratorContext) -> Iterator[Action]:
    """Back the server up, change a policy there, and restore it later."""
    hosts = context.simulation.world.hosts
    if context.simulation.can_call(hosts[SERVER]) or not context.simulation.is_in_agreement():
        return
    yield BackUp(SERVER)
    stale = (HostIndex(len(hosts) - 1),) if len(hosts) > 2 and context.entropy.random() < STALE_PROBABILITY else ()
    if stale:
        yield Split(stale)
    for change in (policies.applied, policies.removed):
        yield from change(context, hosts[SERVER])
    context.later(PAUSE_MS, partial(_restore, context, stale))


def _restore(context: GeneratorContext, stale: tuple[HostIndex, ...]) -> Iterator[Action]:
    yield from (RollBack(SERVER), Heal(), Split((SERVER, *stale)), Start(SERVER))
    yield from docker_plugin.restart_all(context, context.simulation.world.hosts[SERVER])
    context.later(REPAIR_MS[0], lambda: iter((Heal(),)))
