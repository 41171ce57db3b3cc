"""Requests to a host's kernel, which may fail, be half done or take long, and notifications, which may get lost.

A failed request returns an error, as the real driver would, whether or not it was carried out. The kernel notifies of
links, of an exposed host's addresses and of its rules, as `datapath/netlink/events.py` hears it. Of changes inside a
namespace or a map it notifies nobody.
"""

from __future__ import annotations

import random
from collections.abc import Iterable

from core.kernel.desired import host_ifname
from core.kernel.nat_objects import BridgeAddress, NatRules, Services
from core.kernel.objects import (
    Bridge,
    Endpoint,
    EndpointUp,
    KernelObject,
    Op,
    OpResult,
    Refused,
    RetryLater,
    Tap,
    Tunnel,
    Verb,
    VxlanPort,
)
from core.kernel.part import EVERYTHING, HOST_SCOPE, NOTHING, Part
from core.kernel.plan import EXPOSED
from core.kernel.reconciler import owner_of
from sim.world.kernel import FakeKernel

FAULTS = ("busy", "answer", "half", "refused", "slow")
"""Nothing was done; it was done, and nobody hears so; a veth pair was only half made; nothing was done, and trying
again soon is no use; it takes long."""
SLOW_US = (10_000, 3_000_000)
RETRY_MS = 100


class Netlink:
    """Requests to one kernel, and news from it."""

    def __init__(self, entropy: random.Random) -> None:
        self.is_mute = False
        self.heard_again_us = 0
        """When news was last taken up again."""
        self._entropy = entropy
        self._percents: dict[str, int] = {}

    @property
    def has_faults(self) -> bool:
        """Say whether requests go wrong."""
        return bool(self._percents)

    def set_fault(self, kind: str, percent: int) -> None:
        """Set how often something goes wrong; 0 ends it."""
        if percent:
            self._percents[kind] = percent
        else:
            self._percents.pop(kind, None)

    def end_faults(self) -> None:
        """Let everything work."""
        self._percents.clear()
        self.is_mute = False

    def delay_us(self, usual_us: tuple[int, int]) -> int:
        """Draw how long an operation takes."""
        return self._entropy.randint(*(SLOW_US if self._strikes("slow") else usual_us))

    def execute(self, kernel: FakeKernel, op: Op) -> OpResult:
        """Carry out an operation, or something like it."""
        if not self._percents:
            return kernel.execute(op)
        name = " ".join(op.object.key)
        if self._strikes("busy"):
            return RetryLater(RETRY_MS, f"{name}: device or resource busy")
        if self._strikes("refused"):
            return Refused(f"{name}: operation not permitted", "run the agent as root")
        if self._strikes("half") and isinstance(op.object, Endpoint) and op.verb is Verb.CREATE:
            kernel.create_partially(op.object)
            return RetryLater(RETRY_MS, f"{name}: cannot allocate memory")
        result = kernel.execute(op)
        if self._strikes("answer") and not isinstance(result, RetryLater | Refused):
            return RetryLater(RETRY_MS, f"{name}: no buffer space available")
        return result

    def _strikes(self, kind: str) -> bool:
        percent = self._percents.get(kind)
        return percent is not None and self._entropy.random() * 100 < percent


def notified_part(items: Iterable[KernelObject]) -> Part:
    """Return where something has changed, as far as anybody tells."""
    found = NOTHING
    for item in filter(triggers_notification, items):
        if isinstance(item, Bridge):
            return EVERYTHING
        owner = owner_of(item)
        found |= HOST_SCOPE if owner == EXPOSED else Part((host_ifname(*owner),))
    return found


def triggers_notification(item: KernelObject) -> bool:
    """Say whether anybody tells when this changes: the kernel of links and of the outer end whose inner one goes up or
    down, and the end of the sleeve's process is heard."""
    return isinstance(
        item, Bridge | BridgeAddress | NatRules | Services | VxlanPort | Tap | Tunnel | Endpoint | EndpointUp
    )
