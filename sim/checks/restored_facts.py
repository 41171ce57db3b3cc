"""Checks the simulator's invariant I35: a host whose disk is restored or wiped loses no fact that a restart keeps.

A restart keeps the whole journal. So each key that the host had must appear in its next incarnation, unless its type
is exempt, or a step may have ended the fact anyway. A new type is checked without being listed here.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.facts import types
from core.replica import Replica
from crdt.fact import Delta, Origin
from crdt.store import Store
from sim import actions
from sim.action import Action
from sim.simulation import Simulation
from sim.world.host import Host

DOCUMENTED_LOSSES = (
    *(types.TargetRecord, types.TargetList, types.FounderRecord, types.TakeoverRecord),
    *(types.SeedPromise, types.SeedAccepted, types.SeedProposal),
)
"""The types for which `docs/reference/facts.md` says that a restore may lose whole facts."""
CHANGING_KEYS = (
    *(types.LinkRecord, types.RingClaim, types.FenceRecord),
    *(types.PolicyRecord, types.ServiceRecord, types.InventoryRecord),
)
"""The types whose facts become redundant without any step. I2, I3, I8, I13, I29 and I34 check what they stand for."""
HARMLESS_STEPS = (
    *(actions.BackUp, actions.RollBack, actions.Wipe, actions.Kill, actions.Start),
    *(actions.Split, actions.Cut, actions.Heal, actions.Repair, actions.Reset, actions.Delay, actions.StallLink),
    *(actions.Block, actions.Unblock, actions.KillSleeve),
)
"""The steps that end no fact. Any other may end the facts of a type that is not in `ENDED_BY`."""
LOCAL_STEPS = (
    *(actions.AllocateAddresses, actions.AddName, actions.RemoveName, actions.LabelContainer),
    *(actions.Detach, actions.ExitContainer, actions.SetContainerState, actions.SetEndpointHealth),
    *(actions.RenamePluginContainer, actions.SignalPluginContainer),
    *(actions.FillDisk, actions.FreeDiskSpace, actions.SlowDisk, actions.StallDisk),
)
"""The steps that end no fact of another host."""
_DEPARTURES = (
    *(actions.ResetHost, actions.Reinstall, actions.Retire, actions.ReplaceHost, actions.ReplaceMachine),
    *(actions.RemovePeers, actions.RemoveDead, actions.DeleteNode, actions.Revoke, actions.Lock, actions.DeleteHostKey),
)
ENDED_BY: dict[type[types.Body], tuple[type[Action], ...]] = {
    types.ForgottenRecord: (*_DEPARTURES, actions.ConnectTo, actions.Join),
    types.SubnetPeerRecord: (*_DEPARTURES, actions.ForgetTarget),
    types.ProjectRecord: (*_DEPARTURES, actions.PlaceProject),
    types.ShortIdRecord: _DEPARTURES,
    types.UnderlayRecord: _DEPARTURES,
    types.AccessRecord: _DEPARTURES,
}
"""For long-lived facts, the only steps that may end them."""
TAKES_EFFECT_US = 90_000_000
"""How long after a step a fact may still end because of it. For example, addresses are released with a delay."""


@dataclass(slots=True)
class _Restore:
    origin: Origin
    at_us: int
    missing: dict[str, type[types.Body]]
    """The keys that no later incarnation has written yet, with their types."""


class RestoredFactChecks:
    """Follows each host's latest restore."""

    def __init__(self, simulation: Simulation, observed: Store) -> None:
        """`observed` has every fact that has reached its writer's disk."""
        self._simulation = simulation
        self._observed = observed
        self._restores: dict[int, _Restore] = {}

    def performed(self, action: Action) -> None:
        """Record the facts that a host must recover, if all its running peers have them."""
        if not isinstance(action, actions.RollBack | actions.Wipe):
            return
        world = self._simulation.world
        origins = self._observed.incarnations(world.hosts[action.host].config.peer)
        stream = self._observed.stream(origins[-1]) if origins else None
        stores = [host.replica.store for host in world.hosts if host.replica is not None]
        if stream is None or not stores or any(store.head(stream.origin) != stream.head for store in stores):
            # The lost disk may also have held the last copy of another host's facts.
            self._restores.clear()
            return
        kinds = {fact.key: types.KINDS[fact.kind] for fact in stream.live() if fact.kind in types.KINDS}
        due = {key: kind for key, kind in kinds.items() if kind not in (*DOCUMENTED_LOSSES, *CHANGING_KEYS)}
        self._restores[action.host] = _Restore(stream.origin, world.now_us, due)

    def saved(self, host: Host, delta: Delta) -> None:
        """Record which facts of a host have returned."""
        restore = self._restores.get(host.index)
        if restore is None or delta.origin.incarnation <= restore.origin.incarnation:
            return
        for fact in delta.facts:
            if fact.body is not None:
                restore.missing.pop(fact.key, None)

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Describe the facts that have not returned yet."""
        for host, replica in replicas:
            restore = self._restores.get(host.index)
            # In the same incarnation, the backup was current, or the host has overtaken its peers' copy (I1, I29).
            if restore is None or replica.facts.me == restore.origin or restore.origin in self._simulation.forks:
                continue
            lost = [key for key, kind in restore.missing.items() if not self._may_have_ended(host, kind, restore)]
            if lost:
                yield f"I35: {host.name} has not recovered {', '.join(lost)}"

    def _may_have_ended(self, host: Host, kind: type[types.Body], restore: _Restore) -> bool:
        since_us = restore.at_us - TAKES_EFFECT_US
        steps = [
            step
            for (step, place), at_us in self._simulation.applied_us.items()
            if at_us >= since_us and (place == host.index or step not in LOCAL_STEPS)
        ]
        if kind in ENDED_BY:
            return any(step in ENDED_BY[kind] for step in steps)
        return any(step not in HARMLESS_STEPS for step in steps)
