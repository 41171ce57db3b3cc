"""Models how one host's eBPF programs filter IP packets: subnet isolation, anti-spoofing and network policy.

`packets` calls these functions where `datapath/bpf/subnets.h` and `policy.h` call those of the same names. Every
packet opens a connection. Not modelled: replies, link-local addresses, containers that forward, and of the host's stack
all but `host_admits`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, cast

from core.kernel.nat_objects import NatRules
from core.kernel.policy_objects import (
    ANY_CLASS,
    AddressClass,
    BlockClass,
    ClassId,
    Key,
    PolicyEntry,
    PolicyPort,
    PolicyRule,
    SetId,
    verdict,
)
from core.kernel.subnets import Membership
from core.types import Address, address_text, cidr_of


class Packet(NamedTuple):
    """The first packet of a connection."""

    source: Address
    target: Address
    protocol: int
    port: int
    """The destination port; 0 for ICMP."""


@dataclass(frozen=True, slots=True)
class PacketFilter:
    """The maps of one host that decide whether a packet may pass."""

    subnets: tuple[str, ...] = ()
    """The isolated subnets, as CIDRs."""
    ports: Mapping[tuple[str, str], PolicyPort] = field(default_factory=dict)
    """By container and interface name. Without any, no policy applies."""
    entries: Mapping[Key, PolicyEntry] = field(default_factory=dict)
    mac_subnets: tuple[tuple[str, str], ...] = ()
    """Pairs of a MAC address and a subnet of its container, as in `ReservedMacs`."""

    def subnets_allow_sending(self, sender: Membership, packet: Packet) -> bool:
        """Return whether subnet isolation lets a container send a packet."""
        foreign = [address for address in (packet.source, packet.target) if not _is_in(address, sender.subnets)]
        if not sender.subnets:
            return True
        return not any(_is_in(address, self.subnets) for address in foreign) and (len(foreign) < 2 or sender.is_open)

    def subnets_allow_receiving(self, receiver: Membership, packet: Packet, *, is_group: bool) -> bool:
        """Return whether subnet isolation lets a container receive a packet."""
        if not receiver.subnets or _is_in(packet.source, receiver.subnets):
            return True
        if is_group or _is_in(packet.source, self.subnets):
            return False
        return _is_in(packet.target, receiver.subnets) or (receiver.is_open and not _is_in(packet.target, self.subnets))

    def shares_subnet_with_sender(self, receiver: Membership, source_mac: str) -> bool:
        """Return whether subnet isolation lets a container receive a non-IP or VLAN-tagged frame.

        That a policy drops such frames too is not modelled.
        """
        if not receiver.subnets:
            return True
        subnets = [subnet for mac, subnet in self.mac_subnets if mac == source_mac]
        return any(subnet in receiver.subnets for subnet in subnets) if subnets else receiver.is_open

    def is_forged(self, sender: tuple[str, str], packet: Packet) -> bool:
        """Return whether a packet has a source address that its interface must not use."""
        return self._owner_of(packet.source) is not self.ports.get(sender)

    def is_direct(self, receiver: tuple[str, str], packet: Packet) -> bool:
        """Return whether a packet may bypass the bridge, because its address selects the receiver's policies."""
        return not self.ports or (receiver in self.ports and self._owner_of(packet.target) is self.ports[receiver])

    def may_send(self, sender: tuple[str, str], packet: Packet, *, is_group: bool) -> bool:
        """Return whether the policies let a container send a packet."""
        return self._judge(self.ports.get(sender), None if is_group else self._owner_of(packet.target), packet)

    def may_receive(self, receiver: tuple[str, str], packet: Packet) -> bool:
        """Return whether the policies let a container receive a packet. This also stands for `may_forward`."""
        sender = self._owner_of(packet.source) if self.is_direct(receiver, packet) else None
        return self._judge(sender, self.ports.get(receiver), packet)

    def is_allowed(self, set_id: SetId, other: Address, protocol: int, port: int) -> bool:
        """Return the verdict of a set of policies on traffic with another address."""
        # `verdict` looks up only the keys of rules.
        return verdict(cast("Mapping[Key, PolicyRule]", self.entries), set_id, self._class_of(other), protocol, port)

    def _judge(self, sender: PolicyPort | None, receiver: PolicyPort | None, packet: Packet) -> bool:
        source, target, protocol, port = packet
        may_leave = sender is None or self.is_allowed(sender.out_of, target, protocol, port)
        return may_leave and (receiver is None or self.is_allowed(receiver.into, source, protocol, port))

    def _owner_of(self, address: Address) -> PolicyPort | None:
        text = address_text(address)
        return next((port for port in self.ports.values() if text in port.addresses), None)

    def _class_of(self, address: Address) -> ClassId:
        if isinstance(exact := self.entries.get(("address", address_text(address))), AddressClass):
            return exact.class_id
        blocks = [it for it in self.entries.values() if isinstance(it, BlockClass) and _is_in(address, (it.cidr,))]
        return min(blocks, key=lambda block: cidr_of(block.cidr).subnet.size).class_id if blocks else ANY_CLASS


def host_admits(rules: NatRules | None, source: Address) -> bool:
    """Return whether a host with an overlay address accepts and routes a new connection that is not to a service.

    This is `datapath/firewall/host_guard.py` on a host without addresses added by hand, or linked bridges.
    """
    return rules is None or not _is_in(source, (*rules.guarded, *rules.unexposed))


def _is_in(address: Address, subnets: tuple[str, ...]) -> bool:
    return any(address in cidr_of(text).subnet for text in subnets)
