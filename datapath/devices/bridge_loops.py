"""Detects and breaks layer 2 loops, which form when two hosts bridge the overlay network to the same LAN.

The agent calls `LoopDetector.check` once a second. Each check broadcasts a probe out of every external port, that is,
every bridge port that was added by `weave attach-bridge` or by hand. If the probe returns to the bridge, it has
re-entered the overlay through another external port on some host, so the sending port is blocked. A blocked port keeps
sending probes, and is unblocked when they stop returning.

Hosts do not coordinate, so a loop is broken even if only one of the two hosts has a running agent. If both hosts block
their ports at once, each waits for a random time before it unblocks. Once the first port is unblocked, the other host's
probes return again, so that host's port stays blocked. Port states are kept in the kernel and survive an agent restart.
"""

import contextlib
import os
import random
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from pyroute2.netlink.rtnl import RTMGRP_LINK

from datapath.devices import bridge_link
from datapath.devices.bridge_and_vxlan import is_overlay
from datapath.devices.container_interfaces import FORWARDING
from datapath.netlink import bridge_pairs, changes, client
from datapath.netlink.interfaces import Interface, find, find_by_index, interfaces

BLOCKED = 1
"""`BR_STATE_LISTENING`. Without STP, the kernel immediately reverts `BR_STATE_BLOCKING`, and never sets this state
itself."""
ETHERTYPE = 0x9000
"""Ethernet's loopback test."""
FRAME_SIZE = 60
WAIT_S = 0.2
"""How long to wait for probes. Later ones count in the next check."""
LOST_MIN, LOST_MAX = 3, 8
"""Consecutive probes that must be lost before a port is unblocked."""
LIST_EVERY = 5
"""Checks between scans for external ports, while links change; a host may have thousands of interfaces."""


@dataclass(slots=True)
class _Port:
    mac: bytes = field(default_factory=lambda: b"\2" + os.urandom(5))
    """Source address of the probes. The bridge logs a warning for each frame from a port's own address."""
    token: bytes = field(default_factory=lambda: os.urandom(16))
    """Payload of its probes. Containers do not see it unless there is a loop."""
    losses_left: int = LOST_MAX
    """Lost probes remaining until the port is unblocked."""

    @property
    def probe(self) -> bytes:
        return (b"\xff" * 6 + self.mac + ETHERTYPE.to_bytes(2, "big") + self.token).ljust(FRAME_SIZE, b"\0")


class LoopDetector:
    """Watches the ports of one bridge. Thread-safe."""

    def __init__(self, bridge: str) -> None:
        self._bridge = bridge
        self._lock = threading.Lock()
        self._ports: dict[int, _Port] = {}
        self._checks = 0
        self._link_changes = client.Notifications(socket.NETLINK_ROUTE, RTMGRP_LINK)
        self._needs_scan = True
        self._socket: socket.socket | None = None

    def close(self) -> None:
        """Close the sockets. Blocked ports stay blocked."""
        with self._lock:
            self._link_changes.close()
            if self._socket is not None:
                self._socket.close()

    def check(self, *, has_new_port: bool = False) -> str:
        """Probe all ports and block or unblock them; return a warning if any is blocked. Raises: OSError."""
        with self._lock:
            if has_new_port or self._checks % LIST_EVERY == 0:
                self._update_ports()
            self._checks += 1
            if links := self._links():
                self._probe(links)
            names = [link.name.removeprefix(bridge_pairs.OURS) for link in self._links() if link.port_state == BLOCKED]
        if not names:
            return ""
        return (
            f"the link to {', '.join(names)} creates a loop, because another host or link connects the network to the "
            "same LAN; it is blocked, and takes over if the other one fails"
        )

    def _update_ports(self) -> None:
        self._needs_scan |= self._link_changes.take() != []
        if self._needs_scan:
            self._ports = {index: self._ports.get(index) or _Port() for index in self._external_ports()}
            self._needs_scan = False

    def _external_ports(self) -> Iterator[int]:
        bridge = find(self._bridge)
        for link in interfaces(master=bridge.index) if bridge is not None else ():
            is_internal = is_overlay(link) or link.name.startswith(("vethwe", "weave"))
            if link.alias == bridge_link.ALIAS or not is_internal:
                yield link.index

    def _links(self) -> list[Interface]:
        links = map(find_by_index, self._ports)
        return [link for link in links if link is not None and link.port_state in (FORWARDING, BLOCKED)]

    def _probe(self, links: list[Interface]) -> None:
        """Probe each port, and change at most one, because a change invalidates the other results."""
        self._socket = self._socket or socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        self._socket.bind((self._bridge, ETHERTYPE))
        self._socket.settimeout(WAIT_S)
        sent = {self._ports[link.index].probe: link for link in links}
        for probe, link in sent.items():
            # In a loop the port's queue may be full. The next check tries again.
            with contextlib.suppress(OSError):
                self._socket.sendto(probe, (link.name, ETHERTYPE))
                self._ports[link.index].losses_left -= 1
        for link in filter(None, map(sent.get, _frames(self._socket))):
            self._ports[link.index].losses_left = random.randint(LOST_MIN, LOST_MAX)
            if link.port_state == FORWARDING:
                self._set_state(link, BLOCKED)
                return
        for link in links:
            if link.port_state == BLOCKED and self._ports[link.index].losses_left <= 0:
                self._set_state(link, FORWARDING)
                return

    def _set_state(self, link: Interface, state: int) -> None:
        changes.set_bridge_port_state(link.index, state)
        for port in self._ports.values():
            port.token = os.urandom(len(port.token))


def _frames(sock: socket.socket) -> Iterator[bytes]:
    """Yield the frames that arrive within `WAIT_S`. Raises: OSError."""
    until = time.monotonic() + WAIT_S
    with contextlib.suppress(TimeoutError):
        while (left_s := until - time.monotonic()) > 0:
            sock.settimeout(left_s)
            yield sock.recv(FRAME_SIZE)
