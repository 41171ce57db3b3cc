"""Reads and changes the MTUs of a veth pair by the rules of `core.kernel.pair_mtus`.

The host end records which MTU the agent has set (`applied_settings`), so a change can be interrupted at any point, and
is completed by the next agent. A pair without that record was created by Weave Net, which never changes the MTU of the
host end. That end therefore shows what it has set on both.
"""

import errno
from collections.abc import Callable
from dataclasses import dataclass, replace

from core.kernel.pair_mtus import PairMtus, following
from datapath.devices import ipv6
from datapath.devices.applied_settings import AppliedSettings
from datapath.netlink import changes, interfaces
from datapath.netlink.interfaces import Interface
from datapath.netns import run_in

APPLIED, DESIRED = "mtu", "desired-mtu"
"""The kinds of records: `PairMtus.applied`, and the desired MTU while the host end keeps a larger one."""


@dataclass(frozen=True, slots=True)
class ObservedMtu:
    """The fields of a kernel object that describe its MTU."""

    mtu: int
    """The desired MTU that was last applied."""
    own_mtu: int
    """That of the container end if it differs; otherwise 0."""
    is_intact: bool


def observe(settings: AppliedSettings) -> ObservedMtu:
    """Return the MTU of a pair without entering the container's namespace. Raises: OSError."""
    present = _read(settings)
    (mtu, *_) = _recorded(settings, DESIRED) or (present.host,)
    return ObservedMtu(mtu, 0 if present.container == mtu else present.container, following(present, mtu) == present)


def follow(settings: AppliedSettings, desired: int, find_netns: Callable[[], str | None]) -> None:
    """Apply the desired MTU. `find_netns` returns the path of the container end's namespace. Raises: OSError.

    The host end is raised first and lowered last, so that it never drops the container's frames.
    """
    link, present = settings.link, _read(settings)
    target = following(present, desired)
    # Both values are recorded meanwhile, so that an interrupted change does not look like the container's.
    settings.add(*((APPLIED, str(mtu)) for mtu in dict.fromkeys((*present.applied, *target.applied))))
    if target.host > present.host:
        changes.set_link(link.index, mtu=target.host)
    if target.container != present.container and not _set_container_end(link, target.container, find_netns()):
        # From now on, it counts as the container's own MTU, about which the status warns.
        target = following(replace(present, applied=target.applied), desired)
    if target.host < present.host:
        changes.set_link(link.index, mtu=target.host)
    _record(settings, APPLIED, target.applied)
    _record(settings, DESIRED, () if target.host == desired else (desired,))


def _read(settings: AppliedSettings) -> PairMtus:
    link = settings.link
    # The container end disappears first if its namespace is being destroyed.
    inner = interfaces.find_peer(link) or link
    return PairMtus(link.mtu, inner.mtu, _recorded(settings, APPLIED) or (link.mtu,))


def _set_container_end(host_end: Interface, mtu: int, netns: str | None) -> bool:
    """Set the MTU of the container end; return False if it is out of reach."""
    if netns is not None and run_in(netns, lambda: _set_peer_of(host_end, mtu)):
        return True
    if interfaces.find_created(host_end.name).peer_netns_id != host_end.peer_netns_id:
        raise OSError(errno.EAGAIN, "the container end has just moved to another namespace")
    return False


def _set_peer_of(host_end: Interface, mtu: int) -> bool:
    """Set the MTU of the container end; return False if it is not in this thread's namespace."""
    inner = interfaces.find_local_peer(host_end)
    if inner is None:
        return False
    changes.set_link(inner.index, mtu=mtu)
    # An MTU below 1280 resets the IPv6 settings.
    ipv6.refuse_router_advertisements(inner.name)
    return True


def _recorded(settings: AppliedSettings, kind: str) -> tuple[int, ...]:
    return tuple(int(mtu) for (mtu,) in settings.values(kind))


def _record(settings: AppliedSettings, kind: str, mtus: tuple[int, ...]) -> None:
    settings.discard(*((kind, str(mtu)) for mtu in _recorded(settings, kind) if mtu not in mtus))
    settings.add(*((kind, str(mtu)) for mtu in mtus))
