"""Maintains the two eBPF maps that keep a container from spoofing the MAC address of another container or of a host.

`taken_macs` is the set of the MAC addresses of all containers and hosts. `own_macs` maps each local container interface
to its own MAC address. The eBPF program `from_container` treats a frame as spoofed if its source address is in
`taken_macs` and is not the sending interface's own.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping

from core.kernel.anti_spoofing import ReservedMacs
from core.ordered_set import OrderedSet
from datapath.bpf import syscall

TAKEN, OWN = NAMES = ("taken_macs", "own_macs")


class MacMaps:
    """Manages both maps. All methods can raise OSError.

    Only the agent writes the maps, so `taken_macs` is read once at startup and then tracked in memory.
    """

    def __init__(self, maps: Mapping[str, int], taken: Iterable[bytes]) -> None:
        """`taken` are the keys left by a previous agent."""
        self._maps = maps
        self._groups: dict[str, OrderedSet[str]] = {}
        for mac in (key[:6].hex(":") for key in taken):
            self._groups.setdefault(mac[-2:], OrderedSet()).add(mac)

    def taken(self) -> list[ReservedMacs]:
        """Return the reserved MAC addresses, grouped by last octet."""
        return [ReservedMacs(octet, tuple(sorted(macs))) for octet, macs in self._groups.items() if macs]

    def set_reserved(self, last_octet: str, macs: Iterable[str]) -> bool:
        """Set the reserved addresses that end with one octet; return whether anything changed."""
        group, desired = self._groups.setdefault(last_octet, OrderedSet()), OrderedSet(macs)
        is_changed = group != desired
        for mac in [mac for mac in group if mac not in desired]:
            syscall.map_delete(self._maps[TAKEN], _packed(mac))
            group.remove(mac)
        for mac in [mac for mac in desired if mac not in group]:
            syscall.map_update(self._maps[TAKEN], _packed(mac), bytes(4))
            group.add(mac)
        return is_changed

    def set_own(self, ifindex: int, mac: str) -> None:
        """Record the MAC address with which an interface was attached; `ifindex` is the host side of the veth pair."""
        syscall.map_update(self._maps[OWN], struct.pack("<I", ifindex), _packed(mac))

    def own(self, ifindex: int) -> str:
        """Return the MAC address with which an interface was attached; empty if none is recorded."""
        return (syscall.map_lookup(self._maps[OWN], struct.pack("<I", ifindex), 8) or b"")[:6].hex(":")


def _packed(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", "")) + bytes(2)
