"""Follows the ports of Docker's gateway bridge, and binds each one's addresses to it (`bpf/gateway_guard.bpf.c`).

Docker configures a container's interface before it brings it up. So when a port first has a carrier, the addresses at
its other end are those that Docker has assigned. Reading them takes no request to Docker, the same few netlink requests
on any host, and no start waits for it. Later changes in the container bind nothing.

A container with NET_ADMIN may have changed its addresses before they are read, for example while no agent ran. If two
ports claim one address, the first therefore keeps it until the caller has asked Docker (`confirm`).

There is no saved state. A new agent fills new maps, and then replaces the programs of the previous one.

A container may use an unassigned IP address or a new MAC address, so it can route, or hold a floating address. Its
router advertisements are dropped. A port that the agent has not seen yet cannot take an assigned address either. Until
the agent has seen it, its own address is not protected, and it can forge the source of IPv4 packets.
"""

import contextlib
import errno
import socket
from collections.abc import Iterable, Iterator

from pyroute2.netlink import rtnl
from pyroute2.netlink.rtnl.ifinfmsg import IFF_LOWER_UP

from core.kernel.gateway_claims import GatewayClaim, GuardState
from datapath.bpf import gateway_programs
from datapath.bpf.gateway_programs import BRIDGE_HOOKS, PORT_HOOKS, GatewayPrograms
from datapath.devices.peer_namespaces import namespace_id
from datapath.netlink import changes, client, interfaces
from datapath.netlink.interfaces import IFINFOMSG, IFLA_IFNAME, IFLA_MASTER, SCOPE_UNIVERSE, Interface

GROUPS = rtnl.RTMGRP_LINK | rtnl.RTMGRP_IPV4_IFADDR | rtnl.RTMGRP_IPV6_IFADDR | rtnl.RTMGRP_TC
LINK_CHANGES = (rtnl.RTM_NEWLINK, rtnl.RTM_DELLINK)
ADDRESS_CHANGES = (rtnl.RTM_NEWADDR, rtnl.RTM_DELADDR)
TC_DELETIONS = (rtnl.RTM_DELQDISC, rtnl.RTM_DELTFILTER)
INDEX = slice(4, 8)
"""The ifindex, in the header of all these messages."""


class GatewayGuard:
    """The guard of one bridge. One thread at a time may use this, and all methods can raise OSError."""

    def __init__(self) -> None:
        self._socket = client.subscribe(socket.NETLINK_ROUTE, GROUPS)
        self._programs: GatewayPrograms | None = None
        self._name = ""
        """The name of the bridge; empty while all of its state must be read again."""
        self._bridge = 0
        self._devices: dict[int, GatewayClaim | None] = {}
        """By ifindex, the bridge and its ports. A port has no claim until its container has the other end."""
        self._owners: dict[str, int] = {}
        """The ifindex to which each MAC and IP address is bound."""
        self._contested: dict[int, GatewayClaim] = {}
        self._failures: dict[int, str] = {}

    def fileno(self) -> int:
        """Return a descriptor that is readable when `update` may have work."""
        return self._socket.fileno()

    def close(self) -> None:
        """Stop following the bridge. The kernel keeps enforcing the bindings."""
        self._socket.close()
        if self._programs is not None:
            self._programs.close()

    def update(self, name: str) -> GuardState:
        """Process what has changed on the bridge of this name, and retry what has failed."""
        known_name, self._name = self._name, ""
        changed = self._read_notifications(name)
        links = self._read_all(name) if changed is None or name != known_name else self._read(changed)
        for index, link in links.items():
            with self._recording_failure(index, link):
                self._follow(index, link)
        for claim in tuple(self._contested.values()):
            if not self._rivals(claim):
                self._bind(claim)
        # Only now are the maps complete enough to replace those of an earlier agent.
        for index, link in links.items():
            if index in self._devices:
                with self._recording_failure(index, link):
                    self._loaded().attach(index, BRIDGE_HOOKS if index == self._bridge else PORT_HOOKS)
        self._name = name
        return GuardState(tuple(self._contested.values()), tuple(self._failures.values()))

    def confirm(self, claim: GatewayClaim, netns: str) -> None:
        """Bind a contested claim if its port ends in the namespace to which Docker has assigned those addresses."""
        link = interfaces.find_by_index(claim.index)
        if claim.index in self._contested and link is not None and link.peer_netns_id == namespace_id(netns):
            self._bind(claim)

    # Reading.

    def _read_notifications(self, name: str) -> list[int] | None:
        """Return the devices that may have changed; None if the bridge has come or gone, or any of them may have."""
        changed: list[int] = []
        is_complete = True
        for _ in range(client.READS_MAX):
            try:
                data = self._socket.recv(client.RECEIVE_SIZE)
            except BlockingIOError:
                break
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                is_complete = False
                continue
            for kind, body in client.messages(data):
                index = _number(body[INDEX])
                if kind in LINK_CHANGES:
                    attributes = body[IFINFOMSG.size :]
                    exists = kind == rtnl.RTM_NEWLINK and client.text_of(attributes, IFLA_IFNAME) == name
                    is_complete &= exists == (index == self._bridge)
                    is_port = self._bridge != 0 and _number(client.value_of(attributes, IFLA_MASTER)) == self._bridge
                    changed += [index] if is_port or index in self._devices else []
                elif (kind in ADDRESS_CHANGES and index == self._bridge) or (
                    kind in TC_DELETIONS and index in self._devices
                ):
                    changed.append(index)
        return changed if is_complete else None

    def _read(self, changed: Iterable[int]) -> dict[int, Interface | None]:
        return {index: interfaces.find_by_index(index) for index in sorted({*changed, *self._failures})}

    def _read_all(self, name: str) -> dict[int, Interface | None]:
        """Return all devices that are or were on the bridge: itself first, and then the oldest port."""
        bridge = interfaces.find(name)
        if bridge is None or bridge.kind != "bridge":
            self._bridge = 0
            return self._read(self._devices)
        self._bridge = bridge.index
        ports = {port.index: port for port in interfaces.interfaces(master=bridge.index)}
        others = self._read(self._devices.keys() - ports.keys())
        return {bridge.index: bridge} | others | dict(sorted(ports.items()))

    # Binding.

    def _follow(self, index: int, link: Interface | None) -> None:
        self._failures.pop(index, None)
        is_port = link is not None and link.kind == "veth" and self._bridge != 0 and link.master == self._bridge
        if link is None or not (is_port or index == self._bridge):
            if index in self._devices:
                self._forget(index)
            return
        if index not in self._devices:
            self._loaded().add_device(index)
            self._devices[index] = None
        before = self._devices[index]
        claim = (before or _claim_of_port(link)) if is_port else _claim_of_bridge(link)
        if claim is None or claim == before:
            return
        if before is not None:
            self._unbind(before)
        if is_port and self._rivals(claim):
            self._contested[index] = claim
        else:
            self._bind(claim)
        self._devices[index] = claim

    def _rivals(self, claim: GatewayClaim) -> list[GatewayClaim]:
        """Return the bound claims of other devices that have an address in common with a claim."""
        owners = {self._owners.get(address, claim.index) for address in (claim.mac, *claim.addresses)}
        return [rival for index in sorted(owners - {claim.index}) if (rival := self._devices.get(index))]

    def _bind(self, claim: GatewayClaim) -> None:
        """Take the addresses from any rivals, and from any port that has announced them while they were free."""
        for rival in self._rivals(claim):
            self._unbind(rival)
            self._contested[rival.index] = rival
        is_port = claim.index != self._bridge
        if is_port:
            changes.set_fdb_entry(claim.index, claim.mac)
        self._loaded().bind(claim.index, claim.mac, claim.addresses, is_bridge=not is_port)
        self._owners |= dict.fromkeys((claim.mac, *claim.addresses), claim.index)
        self._contested.pop(claim.index, None)
        for address in claim.addresses if is_port else ():
            changes.correct_neighbour(self._bridge, address, claim.mac)

    def _unbind(self, claim: GatewayClaim) -> None:
        self._contested.pop(claim.index, None)
        if self._owners.get(claim.mac) == claim.index:
            self._loaded().unbind(claim.mac, claim.addresses)
            for address in (claim.mac, *claim.addresses):
                del self._owners[address]

    def _forget(self, index: int) -> None:
        if claim := self._devices[index]:
            self._unbind(claim)
        self._loaded().remove_device(index)
        if interfaces.is_there(index):
            gateway_programs.detach(index)
        del self._devices[index]

    def _loaded(self) -> GatewayPrograms:
        if self._programs is None:
            self._programs = GatewayPrograms()
        return self._programs

    @contextlib.contextmanager
    def _recording_failure(self, index: int, link: Interface | None) -> Iterator[None]:
        """One device's failure leaves the others guarded. Docker may delete a port at any moment."""
        try:
            yield
        except OSError as error:
            if self._programs is None:
                raise
            if interfaces.find_by_index(index) is not None:
                self._failures[index] = f"{link.name if link else index}: {error.strerror or error}"


def remove_all() -> None:
    """Remove the programs from all devices, and unpin the MAC addresses, for `weave reset`. Raises: OSError."""
    for link in (*interfaces.interfaces(kind="bridge"), *interfaces.interfaces(kind="veth")):
        try:
            if gateway_programs.detach(link.index) and link.master and (peer := interfaces.find_peer(link)):
                changes.remove_fdb_entry(link.index, peer.mac)
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def _claim_of_bridge(bridge: Interface) -> GatewayClaim:
    addresses = (item.cidr.partition("/")[0] for item in interfaces.addresses(bridge.index))
    return GatewayClaim(bridge.index, bridge.name, bridge.mac, tuple(dict.fromkeys(addresses)))


def _claim_of_port(port: Interface) -> GatewayClaim | None:
    """Return the oldest address of each family at the other end of a port; None if it is not in use yet."""
    peer = interfaces.find_peer(port) if port.flags & IFF_LOWER_UP and port.peer_netns_id is not None else None
    if peer is None:
        return None
    texts = [item.cidr.partition("/")[0] for item in interfaces.peer_addresses(port) if item.scope == SCOPE_UNIVERSE]
    # The kernel appends a new IPv4 address to its list, and prepends a new IPv6 address.
    ipv4, ipv6 = ([text for text in texts if (":" in text) == is_ipv6] for is_ipv6 in (False, True))
    return GatewayClaim(port.index, port.name, peer.mac, (*ipv4[:1], *ipv6[-1:]))


def _number(value: bytes) -> int:
    return int.from_bytes(value, "little")
