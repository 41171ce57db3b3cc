"""Models frame forwarding in the simulator: where each copy of a frame is delivered, or why it is dropped.

The model mirrors the Linux bridge and the eBPF programs in `datapath/bpf/weave.bpf.c`, whose rules it applies in the
same order and under the same names. `tests/kernel/bpf/test_packets_contract.py` compares the model with a real kernel.

Forwarding takes no time, so tables do not change while a frame is in flight. `send` is a pure function: it returns the
entries that the programs would learn from the frame, and the caller applies them.

Not modelled: frame sizes, fragments, ICMP errors, NAT, several MAC addresses behind one container interface (endpoint),
and the bridge's own learning, which has no effect because every endpoint has a static entry. Only IP packets and frames
with `is_non_ip` are filtered (`packet_filter`); other frames test forwarding alone.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from core.kernel.subnets import FREE, Membership
from sim.world.packet_filter import Packet, PacketFilter

TTL = 255
TRACE_HOPS_MAX = 4096
"""Limit on the hops of all copies of a frame together. More counts as a broadcast storm."""
EVERYBODY = "ff:ff:ff:ff:ff:ff"
LINK_LOCAL = "01:80:c2:"
RESERVED = "01:80:c2:00:00:0"
"""A bridge does not forward frames to these addresses (IEEE 802.1D)."""

EndpointId = tuple[str, str]
"""The container, and the interface name inside it."""
Wires = Callable[[int, str], tuple[int, str] | None]
"""Maps a VXLAN sender and a destination address to the receiver and the source address it sees; None if dropped."""
Sleeves = Callable[[int, int], tuple[int, int] | None]
"""Maps a sleeve sender and a neighbour's short id to the receiver and the sender's short id there; None if dropped."""


class Place(NamedTuple):
    """The learned location of a MAC address; `struct place`."""

    peer: int
    """The short id of its host; 0 for this host."""
    ifindex: int
    """The host-side interface, if it is on this host."""


class Exit(NamedTuple):
    """The next hop of a frame; `struct neighbour`."""

    address: str
    """Its underlay address."""
    number: int = 0
    is_sleeved: bool = False
    """Whether it is reached through the sleeve instead of VXLAN."""


@dataclass(frozen=True, slots=True)
class Plug:
    """The forwarding state of a veth pair."""

    endpoint: EndpointId
    mac: str
    """The MAC address of the container end."""
    ifindex: int
    """The interface index of the host end, which is never reused."""
    is_up: bool
    """Whether the container end is up."""
    is_plugged: bool
    """Whether the host end is up and attached to the bridge."""
    has_program: bool
    """Whether the programs `from_container` and `to_container` are attached."""
    membership: Membership = FREE


@dataclass(frozen=True, slots=True)
class Branch:
    """One host's node in the broadcast tree of a source; `struct tree`."""

    parent: str | None
    """The underlay address from which broadcasts must arrive by VXLAN."""
    children: tuple[Exit, ...]
    """The neighbours to which they are forwarded."""
    parent_number: int = 0
    """The short id from which they must arrive through the sleeve; 0 for none."""


@dataclass(frozen=True, slots=True)
class Tables:
    """The complete forwarding state of one host."""

    number: int
    """Its short id; 0 for none."""
    has_port: bool
    """Whether the VXLAN device exists, with its programs."""
    is_joined: bool
    """Whether the VXLAN device is attached to the bridge."""
    hops: Mapping[int, Exit]
    """Next hops, by the short id of the destination."""
    trees: Mapping[int, Branch]
    """Broadcast trees, by the short id of the source."""
    plugs: Mapping[int, Plug]
    """By interface index."""
    macs: Mapping[str, Place]
    has_tap: bool = False
    """Whether the sleeve's TAP device exists, with its program."""
    accepted: tuple[str, ...] = ()
    """Addresses of neighbours from which VXLAN is accepted, even if they are not next hops."""
    directs_arp: bool = False
    holders: Mapping[str, int] = field(default_factory=dict)
    """The short id of the host on which each IPv4 address was last seen; 0 for this host."""
    filter: PacketFilter = field(default_factory=PacketFilter)

    def plug_of(self, endpoint: EndpointId) -> Plug | None:
        """Return the interface of an endpoint."""
        return next((plug for plug in self.plugs.values() if plug.endpoint == endpoint), None)


class Arp(NamedTuple):
    """The contents of an ARP frame. A gratuitous ARP is a request for the sender's own address."""

    sender: str
    """The sender's IPv4 address."""
    wanted: str = ""
    """The requested address; empty in a reply."""


@dataclass(frozen=True, slots=True)
class Frame:
    """An Ethernet frame, reduced to its MAC addresses and any ARP or IP payload."""

    source: str
    target: str
    arp: Arp | None = None
    packet: Packet | None = None
    is_non_ip: bool = False
    """Whether it has another EtherType than IP and ARP, or a VLAN tag."""


@dataclass(frozen=True, slots=True)
class Drop:
    """A dropped copy of a frame."""

    host: int
    why: str
    """A reason from `enum drop`, or `cut` (no path or tunnel, or packet loss), `no_port`, `down`, `gone`, `unplugged`
    or `storm`."""
    about: str
    """Details, such as the address, short id or endpoint."""


@dataclass(frozen=True, slots=True)
class PacketTrace:
    """The result of forwarding a frame."""

    copies: dict[tuple[int, EndpointId], int]
    """Number of copies that each endpoint received, by host and endpoint, in order of arrival."""
    arrivals: dict[int, int]
    """Number of copies that each host decapsulated for its own containers."""
    hops: tuple[tuple[int, int], ...]
    """The hops from host to host, in order."""
    drops: tuple[Drop, ...]
    learnt: tuple[tuple[int, str, Place], ...]
    """The learned entries, in order: host, MAC address and location."""
    holders: dict[tuple[int, str], int | None] = field(default_factory=dict)
    """Updates to `Tables.holders`, by host and IPv4 address. None deletes the entry."""
    has_random_loss: bool = False
    """Whether a lossy path has dropped a copy."""


def nowhere(_host: int, _number: int) -> None:
    """The `Sleeves` function of a world without sleeves."""


def send(
    tables: Sequence[Tables], host: int, ifindex: int, frame: Frame, wires: Wires, sleeves: Sleeves = nowhere
) -> PacketTrace:
    """Send a frame from an endpoint or, if `ifindex` is 0, from the host itself through its bridge."""
    walk = _Walk(tables, frame, wires, sleeves)
    if ifindex:
        walk.leave(host, ifindex)
    else:
        walk.bridge(host, None)
    walk.finish()
    return PacketTrace(
        walk.copies, walk.arrivals, tuple(walk.hops), tuple(walk.drops), tuple(walk.learnt), walk.holders
    )


class _Crossing(NamedTuple):
    """A frame in flight between two hosts."""

    host: int
    remote: str
    """The underlay source address of a VXLAN packet; empty for the sleeve."""
    via: int
    """The short id of the sleeve neighbour that sent it; 0 for VXLAN."""
    source: int
    """The short id of the ingress host, which is the lower half of the VNI."""
    target: int
    """The short id of the egress host, or 0 for a broadcast, which is the upper half of the VNI."""
    ttl: int


class _Walk:
    """The state of one frame during forwarding."""

    def __init__(self, tables: Sequence[Tables], frame: Frame, wires: Wires, sleeves: Sleeves) -> None:
        self.copies: dict[tuple[int, EndpointId], int] = {}
        self.arrivals: dict[int, int] = {}
        self.hops: list[tuple[int, int]] = []
        self.drops: list[Drop] = []
        self.learnt: list[tuple[int, str, Place]] = []
        self.holders: dict[tuple[int, str], int | None] = {}
        self._tables = tables
        self._frame = frame
        self._is_group = is_group(frame.target)
        self._is_learnable = not is_group(frame.source)
        self._wires = wires
        self._sleeves = sleeves
        self._in_flight: deque[_Crossing] = deque()

    def finish(self) -> None:
        """Forward all copies until they are delivered or dropped."""
        while self._in_flight:
            self._arrive(self._in_flight.popleft())

    # Within a host.

    def leave(self, host: int, ifindex: int) -> None:
        """Send the frame from a container's interface."""
        plug = self._tables[host].plugs.get(ifindex)
        if plug is None:
            self._drop(host, "gone", f"interface {ifindex}")
        elif not plug.is_up:
            self._drop(host, "down", _name(plug))
        elif plug.has_program:
            self._from_container(host, plug)
        else:
            self._to_bridge(host, plug)

    def _from_container(self, host: int, plug: Plug) -> None:
        here, packet = self._tables[host], self._frame.packet
        if packet and not here.filter.subnets_allow_sending(plug.membership, packet):
            self._drop(host, "subnet", _name(plug))
            return
        if packet and here.filter.is_forged(plug.endpoint, packet):
            self._drop(host, "forged", _name(plug))
            return
        self._learn(host, Place(0, plug.ifindex))
        if packet and not here.filter.may_send(plug.endpoint, packet, is_group=self._is_group):
            self._drop(host, "policy", _name(plug))
            return
        if not self._is_group:
            self._learn_holder(host, 0)
        entry = None if self._is_group else self._look_up_mac(host)
        if entry is None or (not entry.peer and (entry.ifindex == plug.ifindex or not self._is_direct(host, entry))):
            self._to_bridge(host, plug)
        elif not entry.peer:
            self._redirect(host, entry.ifindex)
        elif not here.number or entry.peer not in here.hops:
            self._to_bridge(host, plug)
        else:
            self._cross(host, here.hops[entry.peer], here.number, entry.peer, TTL)

    def _to_bridge(self, host: int, plug: Plug) -> None:
        if plug.is_plugged:
            self.bridge(host, plug)
        else:
            self._drop(host, "unplugged", _name(plug))

    def bridge(self, host: int, source: Plug | None, *, is_from_overlay: bool = False) -> None:
        """Forward the frame to the other ports of the bridge."""
        if self._frame.target.startswith(RESERVED) and (source is not None or is_from_overlay):
            return
        here = self._tables[host]
        others = [plug for plug in here.plugs.values() if plug.is_plugged and plug is not source]
        known = [plug for plug in here.plugs.values() if plug.is_plugged and plug.mac == self._frame.target]
        if self._is_group or known:
            for plug in others if self._is_group else known[-1:]:
                if plug is not source:
                    self._deliver(host, plug, is_filtered=plug.has_program)
        if known and not is_from_overlay:
            self._learn_holder(host, 0)
        if (self._is_group or not known) and here.is_joined and not is_from_overlay:
            self._vxlan_out(host)

    def _is_direct(self, host: int, entry: Place) -> bool:
        here, packet = self._tables[host], self._frame.packet
        plug = here.plugs.get(entry.ifindex)
        return packet is None or plug is None or here.filter.is_direct(plug.endpoint, packet)

    def _redirect(self, host: int, ifindex: int) -> None:
        """Deliver the frame directly into a container, regardless of its MAC address, like `bpf_redirect_peer`."""
        plug = self._tables[host].plugs.get(ifindex)
        if plug is None:
            self._drop(host, "gone", f"interface {ifindex}")
        else:
            self._deliver(host, plug, is_filtered=True)

    def _deliver(self, host: int, plug: Plug, *, is_filtered: bool) -> None:
        rules, packet = self._tables[host].filter, self._frame.packet if is_filtered else None
        if not plug.is_up:
            self._drop(host, "down", _name(plug))
        elif is_filtered and not self._subnets_allow_receiving(rules, plug.membership):
            self._drop(host, "subnet", _name(plug))
        elif packet and not rules.may_receive(plug.endpoint, packet):
            self._drop(host, "policy", _name(plug))
        else:
            where = (host, plug.endpoint)
            self.copies[where] = self.copies.get(where, 0) + 1

    def _subnets_allow_receiving(self, rules: PacketFilter, receiver: Membership) -> bool:
        frame = self._frame
        if frame.is_non_ip:
            return rules.shares_subnet_with_sender(receiver, frame.source)
        return not frame.packet or rules.subnets_allow_receiving(receiver, frame.packet, is_group=self._is_group)

    # Between hosts.

    def _vxlan_out(self, host: int) -> None:
        here, frame = self._tables[host], self._frame
        if not here.number:
            self._drop(host, "no_id", "no number yet")
            return
        if frame.target.startswith(LINK_LOCAL):
            return
        entry = None if self._is_group else self._look_up_mac(host)
        holder = self._arp_destination(host) if self._is_group else None
        if holder == 0:
            return
        if holder is not None and holder in here.hops:
            self._cross(host, here.hops[holder], here.number, holder, TTL)
        elif entry is not None and not entry.peer:
            self._drop(host, "local", f"{frame.target} was last seen here")
        elif entry is not None and entry.peer not in here.hops:
            self._drop(host, "no_hop", f"to number {entry.peer}")
        elif entry is not None:
            self._cross(host, here.hops[entry.peer], here.number, entry.peer, TTL)
        elif here.number not in here.trees:
            self._drop(host, "no_tree", f"of number {here.number}")
        else:
            self._flood(host, here.trees[here.number], here.number, TTL)

    def _arp_destination(self, host: int) -> int | None:
        """Return the short id of the host that an ARP request is directed to: 0 for this host, None to flood it."""
        here, arp = self._tables[host], self._frame.arp
        if arp is None or self._learn_holder(host, 0) or arp.wanted in ("", arp.sender) or not here.directs_arp:
            return None
        self.holders[host, arp.wanted] = None
        return here.holders.get(arp.wanted)

    def _arrive(self, crossing: _Crossing) -> None:
        host, remote, via, source, target, ttl = crossing
        previous_hop = f"number {via}" if via else remote
        here = self._tables[host]
        if not here.number:
            self._drop(host, "no_id", "no number yet")
        elif source == here.number:
            self._drop(host, "loop", f"our own, from {previous_hop}")
        elif target and not via and not is_neighbour(here, source, remote):
            self._drop(host, "stranger", f"{remote} is no neighbour")
        elif not target:
            self._take_broadcast(crossing)
        elif target == here.number:
            self._deliver_arrival(host, source)
        elif target not in here.hops:
            self._drop(host, "no_hop", f"to number {target}")
        elif is_back(here.hops[target], remote, via):
            self._drop(host, "loop", f"to number {target} it would go back to {previous_hop}")
        elif ttl <= 1:
            self._drop(host, "ttl", f"to number {target}")
        else:
            self._cross(host, here.hops[target], source, target, ttl - 1)

    def _take_broadcast(self, crossing: _Crossing) -> None:
        host, remote, via, source, _, ttl = crossing
        tree = self._tables[host].trees.get(source)
        if tree is None:
            self._drop(host, "no_tree", f"of number {source}")
            return
        if not is_from_parent(tree, remote, via):
            sender, parent = (f"number {via}", tree.parent_number) if via else (remote, tree.parent)
            self._drop(host, "parent", f"{sender} is not our parent {parent} in the tree of number {source}")
            return
        if ttl > 1:
            self._flood(host, tree, source, ttl - 1)
        self._deliver_arrival(host, source)

    def _deliver_arrival(self, host: int, source: int) -> None:
        self._learn(host, Place(source, 0))
        self._learn_holder(host, source)
        self._count(host)
        entry = None if self._is_group else self._look_up_mac(host)
        if entry is not None and not entry.peer and entry.ifindex and self._is_direct(host, entry):
            self._redirect(host, entry.ifindex)
        else:
            self._from_overlay(host)

    def _from_overlay(self, host: int) -> None:
        if not self._tables[host].has_port:
            self._drop(host, "no_port", "the overlay device")
        elif self._tables[host].is_joined:
            self.bridge(host, None, is_from_overlay=True)
        else:
            self._drop(host, "unplugged", "the overlay device")

    def _flood(self, host: int, tree: Branch, source: int, ttl: int) -> None:
        for child in tree.children:
            self._cross(host, child, source, 0, ttl)

    def _cross(self, host: int, to: Exit, source: int, target: int, ttl: int) -> None:
        """Send a copy to a neighbour."""
        if to.is_sleeved:
            self._cross_sleeve(host, to.number, source, target, ttl)
            return
        if not self._tables[host].has_port:
            self._drop(host, "no_port", "the overlay device")
            return
        end = self._wires(host, to.address)
        if end is None:
            self._drop(host, "cut", f"to {to.address}")
        elif self._count_hop(host, end[0]):
            other, remote = end
            if self._tables[other].has_port:
                self._in_flight.append(_Crossing(other, remote, 0, source, target, ttl))
            else:
                self._drop(other, "no_port", "no overlay device")

    def _cross_sleeve(self, host: int, number: int, source: int, target: int, ttl: int) -> None:
        if not self._tables[host].has_tap:
            self._drop(host, "no_tap", "no TAP device")
            return
        end = self._sleeves(host, number)
        if end is None:
            self._drop(host, "cut", f"through the sleeve to number {number}")
        elif self._count_hop(host, end[0]):
            other, via = end
            if self._tables[other].has_tap:
                self._in_flight.append(_Crossing(other, "", via, source, target, ttl))
            else:
                self._drop(other, "no_tap", "no TAP device")

    def _count_hop(self, host: int, other: int) -> bool:
        """Count a hop. Return False if the frame has reached the limit on hops."""
        if len(self.hops) >= TRACE_HOPS_MAX:
            self._drop(host, "storm", f"after {TRACE_HOPS_MAX} hops")
            return False
        self.hops.append((host, other))
        return True

    # Learning and bookkeeping.

    def _look_up_mac(self, host: int) -> Place | None:
        """Return the location of the destination in a host's table, including entries learned from this frame."""
        for where, mac, entry in reversed(self.learnt):
            if where == host and mac == self._frame.target:
                return entry
        return self._tables[host].macs.get(self._frame.target)

    def _learn(self, host: int, entry: Place) -> None:
        mac = self._frame.source
        if self._is_learnable and self._tables[host].macs.get(mac) != entry:
            self.learnt.append((host, mac, entry))

    def _learn_holder(self, host: int, number: int) -> bool:
        """Learn the host of an ARP sender, and return whether the entry has changed."""
        arp = self._frame.arp
        if arp is None:
            return False
        self.holders[host, arp.sender] = number
        return self._tables[host].holders.get(arp.sender) != number

    def _count(self, host: int) -> None:
        self.arrivals[host] = self.arrivals.get(host, 0) + 1

    def _drop(self, host: int, why: str, about: str) -> None:
        self.drops.append(Drop(host, why, about))


def is_neighbour(here: Tables, source: int, remote: str) -> bool:
    """Return whether a host accepts VXLAN from an address. The reverse path is the common case, so it comes early."""
    if remote in here.accepted:
        return True
    back = here.hops.get(source)
    return (back is not None and back.address == remote) or any(hop.address == remote for hop in here.hops.values())


def is_from_parent(tree: Branch, remote: str, via: int) -> bool:
    """Return whether a broadcast arrives from the tree's parent.

    This check keeps stale trees from duplicating frames.
    """
    return tree.parent_number == via if via else tree.parent == remote


def is_back(to: Exit, remote: str, via: int) -> bool:
    """Return whether a frame would return to the neighbour that it came from."""
    return to.number == via if via else not to.is_sleeved and to.address == remote


def is_group(mac: str) -> bool:
    """Return whether a MAC address is a multicast or broadcast address."""
    return bool(int(mac[:2], 16) & 1)


def _name(plug: Plug) -> str:
    return "/".join(plug.endpoint)
