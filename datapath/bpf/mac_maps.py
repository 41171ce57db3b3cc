"""Maintains the eBPF maps that record who owns each MAC address.

`taken_macs` is the set of the MAC addresses of all containers and hosts. `own_macs` maps each local container interface
to its own MAC address. The eBPF program `from_container` treats a frame as spoofed if its source address is in
`taken_macs` and is not the sending interface's own.

`mac_subnets` has the subnets to which an address's non-IP and VLAN-tagged frames belong (`subnets.h`). It is an LPM
trie with one entry for each subnet, and a shorter one for the address alone, which denies all other subnets.

Unknown destinations are flooded, so that guests nested in a container get their frames. The bridge also floods known
ones, because it forgets the addresses whose frames bypass it. `to_container` drops those copies, and `from_host` on the
bridge avoids them for the host's own and routed packets, unless the bridge has other `tc` filters or another qdisc.
"""

import struct
from collections.abc import Iterable, Iterator, Mapping

from core.kernel.anti_spoofing import ReservedMacs
from core.ordered_set import OrderedSet
from datapath.bpf import syscall
from datapath.bpf.subnet_structs import SUBNET, pack_subnet, unpack_subnet

TAKEN, OWN, SUBNETS = NAMES = ("taken_macs", "own_macs", "mac_subnets")
MAC_SUBNET = struct.Struct(f"<I8s{SUBNET.size}s")
"""`struct mac_subnet`."""
MAC_BITS, MAC_SUBNET_BITS = 64, 64 + 8 * SUBNET.size
OTHER_SUBNETS = ""
"""Stands in place of a CIDR for the entry that denies."""


class MacMaps:
    """Manages the maps. All methods can raise OSError.

    Only the agent writes the maps, so `taken_macs` and `mac_subnets` are read once at startup and then tracked in
    memory, by the last octet of the address.
    """

    def __init__(self, maps: Mapping[str, int], taken: Iterable[bytes], subnets: Iterable[bytes]) -> None:
        """`taken` and `subnets` are the keys left by a previous agent."""
        self._maps = maps
        self._macs: dict[str, OrderedSet[str]] = {}
        self._subnets: dict[str, OrderedSet[tuple[str, str]]] = {}
        for mac in (key[:6].hex(":") for key in taken):
            self._macs.setdefault(mac[-2:], OrderedSet()).add(mac)
        for mac, subnet in map(_unpack_entry, subnets):
            self._subnets.setdefault(mac[-2:], OrderedSet()).add((mac, subnet))

    def taken(self) -> Iterator[ReservedMacs]:
        """Yield the reserved MAC addresses, grouped by last octet."""
        for octet in dict.fromkeys((*self._macs, *self._subnets)):
            macs, entries = self._macs.get(octet, ()), self._subnets.get(octet, ())
            # A denial without any subnet remains of an interrupted write. It is reported, so that it gets repaired.
            complete = {mac for mac, subnet in entries if subnet}
            subnets = sorted((mac, subnet) for mac, subnet in entries if subnet or mac not in complete)
            if macs or subnets:
                yield ReservedMacs(octet, tuple(sorted(macs)), tuple(subnets))

    def set_reserved(self, reserved: ReservedMacs) -> bool:
        """Set the reserved addresses that end with one octet, and their subnets; return whether anything changed."""
        return self._set_macs(reserved) | self._set_subnets(reserved)

    def set_own(self, ifindex: int, mac: str) -> None:
        """Record the MAC address with which an interface was attached; `ifindex` is the host side of the veth pair."""
        syscall.map_update(self._maps[OWN], struct.pack("<I", ifindex), _packed(mac))

    def own(self, ifindex: int) -> str:
        """Return the MAC address with which an interface was attached; empty if none is recorded."""
        return (syscall.map_lookup(self._maps[OWN], struct.pack("<I", ifindex), 8) or b"")[:6].hex(":")

    def _set_macs(self, reserved: ReservedMacs) -> bool:
        group, desired = self._macs.setdefault(reserved.last_octet, OrderedSet()), OrderedSet(reserved.macs)
        is_changed = group != desired
        for mac in [mac for mac in group if mac not in desired]:
            syscall.map_delete(self._maps[TAKEN], _packed(mac))
            group.remove(mac)
        for mac in [mac for mac in desired if mac not in group]:
            syscall.map_update(self._maps[TAKEN], _packed(mac), bytes(4))
            group.add(mac)
        return is_changed

    def _set_subnets(self, reserved: ReservedMacs) -> bool:
        """An address's denial is written first and deleted last, so that an interrupted write fails closed."""
        group = self._subnets.setdefault(reserved.last_octet, OrderedSet())
        desired = OrderedSet((*((mac, OTHER_SUBNETS) for mac, _ in reserved.subnets), *reserved.subnets))
        is_changed = group != desired
        for mac, subnet in sorted((entry for entry in group if entry not in desired), reverse=True):
            syscall.map_delete(self._maps[SUBNETS], _pack_entry(mac, subnet))
            group.remove((mac, subnet))
        for mac, subnet in [entry for entry in desired if entry not in group]:
            syscall.map_update(self._maps[SUBNETS], _pack_entry(mac, subnet), struct.pack("<I", bool(subnet)))
            group.add((mac, subnet))
        return is_changed


def _packed(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", "")) + bytes(2)


def _pack_entry(mac: str, subnet: str) -> bytes:
    if subnet == OTHER_SUBNETS:
        return MAC_SUBNET.pack(MAC_BITS, _packed(mac), b"")
    return MAC_SUBNET.pack(MAC_SUBNET_BITS, _packed(mac), pack_subnet(subnet))


def _unpack_entry(key: bytes) -> tuple[str, str]:
    bits, mac, subnet = MAC_SUBNET.unpack(key)
    return mac[:6].hex(":"), OTHER_SUBNETS if bits == MAC_BITS else unpack_subnet(subnet, 0)
