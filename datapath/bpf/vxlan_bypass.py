"""Decides with which neighbours VXLAN passes this host without the VXLAN device, which costs a third of each packet.

`bpf/underlay.h` says what the programs do. This module fills their map `direct`, and attaches the program that
receives. The driver calls `refresh` whenever it looks at the host, `note` for each next hop, `add_pending` soon after
that, and `stop` before it creates the overlay firewall. Neighbours that are not in the map take the VXLAN device.

Such packets pass neither the IP stack of this host nor its firewall. So a neighbour is in the map only if

- the sleeve is there. Its probes take the VXLAN device, and so pass the firewalls of both hosts. If one of them drops
  the probes, the neighbour is reached by the sleeve some seconds later;
- there is no overlay firewall, and no IPsec policy of anybody;
- the way leads through an Ethernet device, and no rule of this host writes another source into the packets.

The program that receives is attached by a link of this process, so it is gone when the agent is. It runs after the
programs of others (tcx, since Linux 6.6). It is not attached to devices with filters of traffic control, which run
later and would miss packets.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from datapath.bpf import syscall, tc_filters
from datapath.devices import interfaces
from datapath.firewall import conntrack, overlay_firewall
from datapath.firewall.nftables_cache import NftablesCache
from datapath.ipsec.overlay_firewall_by_ipsec import MARK
from datapath.kernel_errors import OPERATING_ERRORS
from datapath.netlink import client

DIRECT = struct.Struct("=I4s2s2x")
"""`struct direct`: index of the device, this host's address and the UDP port, both in network byte order."""
NETLINK_XFRM, GET_POLICY = 6, 0x15
"""Source: linux/netlink.h, linux/xfrm.h."""
ETHERNET_SIZE = len("02:00:00:00:00:01")
"""Of a MAC address as text. Addresses of other links have another length, or there is none."""
FORWARDING = "/proc/sys/net/ipv4/conf/vxlan-{}/forwarding"
"""The programs may look up routes only for a device that forwards. A port of a bridge has no other use for this."""
SENDS_SINCE = (5, 13)
"""In kernels before this version, programs cannot wrap a packet into one with an inner Ethernet header."""
NEIGHBOURS_MAX = 4_096
"""As many as the map holds; `PEERS_MAX` in the C source."""


@dataclass(frozen=True, slots=True)
class Route:
    """How packets to a neighbour leave this host."""

    index: int
    """Index of the device."""
    source: str
    """Address of this host that the neighbour sees."""


class DirectNeighbours:
    """The map `direct` and the programs on the devices that lead to its neighbours."""

    def __init__(self, maps: Mapping[str, int], load_receiver: Callable[[], int]) -> None:
        """`maps` are descriptors by name. `load_receiver` returns that of the program that receives."""
        self._maps = maps
        self._load_receiver = load_receiver
        self._links: dict[int, int] = {}
        """By index of the device."""
        self._noted: dict[str, None] = {}
        self._port = 0
        """UDP port of the overlay; 0 while all neighbours take the VXLAN device."""
        self._is_stopped = syscall.is_release_before(os.uname().release, SENDS_SINCE)

    def close(self) -> None:
        """Detach the program that receives. Packets are still sent past the VXLAN device."""
        while self._links:
            os.close(self._links.popitem()[1])

    def stop(self) -> None:
        """Let all neighbours take the VXLAN device from now on, as long as this process lives. Raises: OSError."""
        self._is_stopped = True
        self.refresh(0, (), None)

    def refresh(self, port: int, addresses: Iterable[str], rules: NftablesCache | None) -> None:
        """Look at the host again. `addresses` are those of neighbours that are reached by VXLAN; a `port` of 0 is for a
        host without the sleeve. Raises: OSError."""
        self._port = 0 if self._is_stopped or not port or _is_guarded(rules) else port
        wanted = {address: route for address in addresses if (route := self._route_to(address)) is not None}
        for address in self._known():
            if address not in wanted:
                self.remove(address)
        for address, route in wanted.items():
            self._set(address, route)
        used = {route.index: None for route in wanted.values()}
        for index in tuple(self._links):
            if index not in used or tc_filters.has_filters(index):
                os.close(self._links.pop(index))

    def note(self, address: str, *, is_reached: bool) -> None:
        """Note that a neighbour is reached by VXLAN, or not any more. Raises: OSError."""
        if is_reached:
            self._noted[address] = None
        else:
            self.remove(address)

    def add_pending(self) -> None:
        """Add the neighbours that were noted. Containers must not wait for it: it may take 100 ms. Raises: OSError."""
        while self._noted:
            self._add(self._noted.popitem()[0])

    def _add(self, address: str) -> None:
        """Add a neighbour, if the host was in order at the last look."""
        if self._port and syscall.map_lookup(self._maps["direct"], _key(address), DIRECT.size) is None:
            route = self._route_to(address)
            if route is not None:
                self._set(address, route)

    def remove(self, address: str) -> None:
        """Let a neighbour take the VXLAN device. Raises: OSError."""
        self._noted.pop(address, None)
        if ":" not in address:
            syscall.map_delete(self._maps["direct"], _key(address))

    def _known(self) -> tuple[str, ...]:
        """Return the addresses in the map, which only this process changes."""
        found: list[str] = []
        key: bytes | None = None
        for _ in range(NEIGHBOURS_MAX):
            key = syscall.map_next_key(self._maps["direct"], key, 4)
            if key is None:
                break
            found.append(socket.inet_ntoa(key[::-1]))
        return tuple(found)

    def _route_to(self, address: str) -> Route | None:
        """Return the route to a neighbour; None if it has to take the VXLAN device."""
        if not self._port or ":" in address:
            return None
        try:
            route = _kernel_route(address)
            link = None if route is None else interfaces.find_by_index(route.index)
            is_fit = link is not None and len(link.mac) == ETHERNET_SIZE
            return route if route is not None and is_fit and _is_sent_from(route.source, address, self._port) else None
        except OPERATING_ERRORS:
            return None

    def _set(self, address: str, route: Route) -> None:
        _allow_lookups(self._port)
        value = DIRECT.pack(route.index, socket.inet_aton(route.source), self._port.to_bytes(2, "big"))
        if syscall.map_lookup(self._maps["direct"], _key(address), DIRECT.size) != value:
            syscall.map_update(self._maps["direct"], _key(address), value)
        if route.index not in self._links and not tc_filters.has_filters(route.index):
            # Without the program, packets from this neighbour take the VXLAN device. So do they in kernels before 6.6.
            with contextlib.suppress(OSError):
                self._links[route.index] = syscall.attach_to_ingress(self._load_receiver(), route.index)


def _key(address: str) -> bytes:
    return socket.inet_aton(address)[::-1]


def _is_guarded(rules: NftablesCache | None) -> bool:
    """Say whether packets have to be encrypted, or may have to be."""
    try:
        return overlay_firewall.observe(rules) is not None or bool(client.dump(NETLINK_XFRM, GET_POLICY, b"").bodies)
    except OSError as error:
        # Without IPsec in the kernel there are no policies.
        return error.errno != errno.EPROTONOSUPPORT


def _allow_lookups(port: int) -> None:
    setting = Path(FORWARDING.format(port))
    # Where it is read-only, all packets take the VXLAN device.
    with contextlib.suppress(OSError):
        if setting.read_text(encoding="ascii").strip() == "0":
            setting.write_text("1", encoding="ascii")


def _kernel_route(address: str) -> Route | None:
    """Return how the kernel would send VXLAN to an address; None if it would not. Raises: OSError."""
    index, source = interfaces.route_to(address, MARK)
    return Route(index, source) if index and source else None


def _is_sent_from(source: str, address: str, port: int) -> bool:
    """Send something to a neighbour; say whether it leaves from this address. Raises: OSError; EPERM if a rule drops
    it."""
    if not conntrack.may_track():
        return True
    _, ends = conntrack.trace(address, port, MARK)
    return ends is None or ends == (address, source)
