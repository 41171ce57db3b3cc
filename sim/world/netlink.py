"""A model of netlink: requests that may fail, partially succeed or be slow, and notifications that may be lost.

As with the real driver (`datapath/`), a request that returns an error may or may not have been executed. The kernel
sends notifications for links, and for the addresses and rules of `weave expose`, which `datapath/monitor.py`
subscribes to. It sends none for changes inside a namespace or an eBPF map.
"""

import random
from collections.abc import Iterable

from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.nat_objects import BridgeAddress, NatRules, Services
from core.kernel.objects import (
    Bridge,
    ContainerLinkUp,
    ContainerVeth,
    KernelObject,
    LibnetworkVeth,
    Op,
    OpResult,
    Refused,
    RetryLater,
    Tap,
    Tunnel,
    Verb,
    VxlanPort,
)
from core.kernel.plan import EXPOSED
from core.kernel.reconciler import owner_of
from core.kernel.scope import EVERYTHING, HOST_SCOPE, NOTHING, Part
from sim.world.kernel import FakeKernel

FAULTS = ("busy", "answer", "half", "refused", "slow")
"""The failure modes.

- `busy`: a transient error, with no effect.
- `answer`: the operation succeeded, but its response was lost.
- `half`: a veth pair was only partially created.
- `refused`: a permanent error, with no effect.
- `slow`: the operation takes long.
"""
SLOW_US = (10_000, 3_000_000)
RETRY_MS = 100


class Netlink:
    """The requests to one kernel, and its notifications."""

    def __init__(self, entropy: random.Random) -> None:
        self.is_mute = False
        self.heard_again_us = 0
        """When notifications last resumed."""
        self._entropy = entropy
        self._percents: dict[str, int] = {}

    @property
    def has_faults(self) -> bool:
        """Return whether any failure mode is enabled."""
        return bool(self._percents)

    def set_fault(self, kind: str, percent: int) -> None:
        """Set the probability of a failure mode; 0 disables it."""
        if percent:
            self._percents[kind] = percent
        else:
            self._percents.pop(kind, None)

    def end_faults(self) -> None:
        """Disable all failure modes, and resume notifications."""
        self._percents.clear()
        self.is_mute = False

    def delay_us(self, usual_us: tuple[int, int]) -> int:
        """Draw the duration of an operation."""
        return self._entropy.randint(*(SLOW_US if self._strikes("slow") else usual_us))

    def execute(self, kernel: FakeKernel, op: Op) -> OpResult:
        """Execute an operation, subject to the enabled failure modes."""
        if not self._percents:
            return kernel.execute(op)
        name = " ".join(op.object.key)
        if self._strikes("busy"):
            return RetryLater(RETRY_MS, f"{name}: device or resource busy")
        if self._strikes("refused"):
            return Refused(f"{name}: operation not permitted", "run the agent as root")
        if self._strikes("half") and isinstance(op.object, ContainerVeth) and op.verb is Verb.CREATE:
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
    """Return the part of the kernel that the notifications for these objects refer to."""
    part = NOTHING
    for item in filter(triggers_notification, items):
        if isinstance(item, Bridge):
            return EVERYTHING
        owner = owner_of(item)
        part |= HOST_SCOPE if owner == EXPOSED else Part((host_ifname(*owner),))
    return part


def triggers_notification(item: KernelObject) -> bool:
    """Return whether a change to this object produces a notification.

    The kernel reports links, including the host end of a veth pair whose container end goes up or down. The agent also
    notices when the sleeve process exits.
    """
    is_interface = isinstance(item, ContainerVeth | LibnetworkVeth | ContainerLinkUp)
    return is_interface or isinstance(item, Bridge | BridgeAddress | NatRules | Services | VxlanPort | Tap | Tunnel)
