"""The maps by which `from_container` tells whether a container sends from somebody else's MAC address.

`taken_macs` holds the addresses of all containers and hosts, `own_macs` that of each container's interface here. Only
the agent writes them, so it reads them once.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping

from core.kernel.anti_spoofing import ReservedMacs
from datapath.bpf import syscall

TAKEN, OWN = NAMES = ("taken_macs", "own_macs")


class MacMaps:
    """Both maps. All methods raise OSError."""

    def __init__(self, maps: Mapping[str, int], taken: Iterable[bytes]) -> None:
        """`taken` are the keys that an earlier agent has left."""
        self._maps = maps
        self._groups: dict[str, dict[str, None]] = {}
        for mac in (key[:6].hex(":") for key in taken):
            self._groups.setdefault(mac[-2:], {})[mac] = None

    def taken(self) -> list[ReservedMacs]:
        """Return the addresses that belong to somebody."""
        return [ReservedMacs(octet, tuple(sorted(macs))) for octet, macs in self._groups.items() if macs]

    def set_reserved(self, last_octet: str, macs: Iterable[str]) -> bool:
        """Set the addresses that end with one octet; say whether anything has changed."""
        group, wanted = self._groups.setdefault(last_octet, {}), dict.fromkeys(macs)
        is_changed = group != wanted
        for mac in [mac for mac in group if mac not in wanted]:
            syscall.map_delete(self._maps[TAKEN], _packed(mac))
            del group[mac]
        for mac in [mac for mac in wanted if mac not in group]:
            syscall.map_update(self._maps[TAKEN], _packed(mac), bytes(4))
            group[mac] = None
        return is_changed

    def set_own(self, ifindex: int, mac: str) -> None:
        """Set the address with which an interface was attached; `ifindex` is that of its outer end."""
        syscall.map_update(self._maps[OWN], struct.pack("<I", ifindex), _packed(mac))


def _packed(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", "")) + bytes(2)
