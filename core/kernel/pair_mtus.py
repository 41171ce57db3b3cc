"""Decides which MTUs the two ends of a veth pair get, where others may configure the container end.

That applies to Docker's networks and to CNI. The kernel driver and the simulated kernel both follow these rules:

- The container end follows the desired MTU while it has the one that the agent has last set.
- The host end follows too, but is not lowered below the container end. It would drop the container's large frames
  without an ICMP error, also the unicast frames that the overlay can still deliver or reject with one.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from core.kernel.objects import Bridge, ContainerVeth, KernelObject, LibnetworkVeth


@dataclass(frozen=True, slots=True)
class PairMtus:
    """The MTUs of a veth pair, in bytes."""

    host: int
    container: int
    applied: tuple[int, ...]
    """What the agent has last set on the container end. An interrupted change leaves both values."""


@dataclass(frozen=True, slots=True)
class MtuMismatch:
    """A container's interface whose MTU differs from the network's."""

    container: str
    mtu: int
    network_mtu: int


def following(present: PairMtus, desired: int) -> PairMtus:
    """Return the MTUs that a pair must have. Applying this to the result changes nothing."""
    if present.container in present.applied:
        return PairMtus(desired, desired, (desired,))
    host = max(desired, min(present.host, present.container))
    return PairMtus(host, present.container, present.applied)


def mismatches(observed: Sequence[KernelObject]) -> tuple[MtuMismatch, ...]:
    """Return the interfaces with another MTU than the bridge, which changes in the same plan as they do."""
    bridge = next((item for item in observed if isinstance(item, Bridge)), None)
    if bridge is None:
        return ()
    pairs = (item for item in observed if isinstance(item, ContainerVeth | LibnetworkVeth))
    mtus = ((pair.container, pair.own_mtu or pair.mtu) for pair in pairs)
    return tuple(MtuMismatch(container, mtu, bridge.mtu) for container, mtu in mtus if mtu != bridge.mtu)
