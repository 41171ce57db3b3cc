"""Reads and writes the eBPF maps that enforce network policy (`bpf/policy.h`).

The maps hold the policies of each local interface, the rules and the address groups that they refer to, and a log of
dropped packets. `core.kernel.policy_objects` defines the data types of the entries.

Every change increments the policy epoch, a generation counter, which makes the programs re-evaluate each connection on
its next packet.
"""

import errno
import ipaddress
import struct
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from core.kernel.policy_objects import (
    ANY_PROTOCOL,
    NO_SET,
    AddressClass,
    BlockClass,
    BridgeClass,
    ClassId,
    DropReason,
    PolicyChange,
    PolicyDrop,
    PolicyEntry,
    PolicyRule,
    SetId,
    needs_egress_firewall,
)
from core.ordered_set import OrderedSet
from datapath.bpf import syscall
from datapath.bpf.subnet_structs import IPV4_PREFIX, PREFIX, pack_prefix, unpack_prefix

NAMES = ("home", "doors", "tags", "forwarders", "owners", "classes", "blocks", "rules", "refusals")
"""The maps that network policy uses; `home` holds the epoch."""
BRIDGE_CLASSES = "bridge_classes"
"""A further one, which only the programs on secondary interfaces hold."""
KEY, ADDRESS_SIZE = struct.Struct("<I"), 16
SIDE = struct.Struct("<IIII")
"""`struct policy_sets`: the ifindex, the ingress and egress policy sets, and the tag."""
DOOR_SIZE = SIDE.size + 2 * ADDRESS_SIZE
RULE = struct.Struct("<IIIBxH")
"""`struct rule_key`; the port, its last field, is in network byte order."""
REFUSAL, REFUSED = struct.Struct("<16s16sIHBB"), struct.Struct("<QQ")
BY_INGRESS = 1
"""A value of `enum reason`."""
HOME_SIZE, STATE_AT, STATE = 32, 16, struct.Struct("<II")
"""The size of `struct host_state`, and the offset and layout of its fields `has_policy` and `epoch`."""
EPOCH_MASK = (1 << 30) - 1
TAGS_MAX = 0x7000
"""Tags range from 1 to `TAGS_MAX - 1`."""
PROTOCOL_BITS, PORT_AT_BITS = 64, 80
"""The bit offsets of the protocol and the port in a rule's key."""


@dataclass(frozen=True, slots=True)
class PortPolicy:
    """The policies of one interface."""

    into: SetId
    out_of: SetId
    addresses: tuple[str, ...]
    """The interface's IP addresses, sorted as strings."""
    may_forward: bool = False


class PolicyMaps:
    """The network policy maps. This object is their only writer, so it caches the state of local interfaces."""

    def __init__(self, maps: Mapping[str, int]) -> None:
        """`maps` holds file descriptors by map name. Raises: OSError."""
        self._maps = maps
        self._tags: dict[int, int] = {}
        """The tag of each interface that has policies, by ifindex."""
        self._addresses: dict[bytes, int] = {}
        """The ifindex that each address belongs to."""
        self._egress_interfaces: OrderedSet[int] = OrderedSet()
        """The interfaces with an egress policy."""
        self.had_senders = True
        """Whether any interface may have had, or was about to get, an egress policy since this was last set to
        False."""
        for key, value in self._items("doors", KEY.size, DOOR_SIZE):
            ifindex, _, out_of, self._tags[KEY.unpack(key)[0]] = SIDE.unpack_from(value)
            if needs_egress_firewall(out_of):
                self._egress_interfaces.add(ifindex)
        for key, value in self._items("owners", ADDRESS_SIZE, SIDE.size):
            self._addresses[key] = SIDE.unpack(value)[0]

    # Interfaces.

    def interfaces(self) -> tuple[int, ...]:
        """Return the indexes of all interfaces that have policies."""
        return tuple(self._tags)

    def has_senders(self) -> bool:
        """Return whether any interface has an egress policy."""
        return bool(self._egress_interfaces)

    def port(self, ifindex: int) -> PortPolicy | None:
        """Return the policies of an interface, or None if it has none. `ifindex` is the host side of the veth pair."""
        value = syscall.map_lookup(self._maps["doors"], KEY.pack(ifindex), DOOR_SIZE)
        if value is None:
            return None
        _, into, out_of, _ = SIDE.unpack_from(value)
        addresses = tuple(sorted(unpacked_address(key) for key, owner in self._addresses.items() if owner == ifindex))
        may_forward = syscall.map_lookup(self._maps["forwarders"], KEY.pack(ifindex), KEY.size) is not None
        return PortPolicy(SetId(into), SetId(out_of), addresses, may_forward)

    def set_port(self, ifindex: int, policy: PortPolicy) -> None:
        """Set the policies of an interface. Raises: OSError (ENOSPC when a map is full)."""
        tag = self._tags.get(ifindex) or self._free_tag()
        side = SIDE.pack(ifindex, policy.into, policy.out_of, tag)
        keys = tuple(map(packed_address, policy.addresses))
        self._update("tags", KEY.pack(tag), KEY.pack(ifindex))
        for key in keys:
            self._update("owners", key, side)
            self._addresses[key] = ifindex
        if policy.may_forward:
            self._update("forwarders", KEY.pack(ifindex), KEY.pack(1))
        else:
            syscall.map_delete(self._maps["forwarders"], KEY.pack(ifindex))
        self._update("doors", KEY.pack(ifindex), side + one_of_each_family(keys))
        self._tags[ifindex] = tag
        self._egress_interfaces.discard(ifindex)
        if needs_egress_firewall(policy.out_of):
            self._egress_interfaces[ifindex], self.had_senders = None, True
        self._forget_addresses(ifindex, keys)
        self.bump_epoch()

    def remove_port(self, ifindex: int) -> bool:
        """Remove the policies of an interface; return whether it had any."""
        tag = self._tags.pop(ifindex, None)
        self._egress_interfaces.discard(ifindex)
        if tag is None:
            return False
        syscall.map_delete(self._maps["doors"], KEY.pack(ifindex))
        syscall.map_delete(self._maps["forwarders"], KEY.pack(ifindex))
        syscall.map_delete(self._maps["tags"], KEY.pack(tag))
        self._forget_addresses(ifindex, ())
        self.bump_epoch()
        return True

    # Cluster-wide tables.

    def entries(self) -> Iterator[PolicyEntry]:
        """Yield all entries of the tables; 100,000 take about a second."""
        for key, value in self._items("classes", ADDRESS_SIZE, KEY.size):
            yield AddressClass(unpacked_address(key), ClassId(KEY.unpack(value)[0]))
        for key, value in self._items(BRIDGE_CLASSES, ADDRESS_SIZE, KEY.size):
            yield BridgeClass(unpacked_address(key), ClassId(KEY.unpack(value)[0]))
        for key, value in self._items("blocks", PREFIX.size, KEY.size):
            yield BlockClass(unpack_prefix(key), ClassId(KEY.unpack(value)[0]))
        for key, value in self._items("rules", RULE.size, KEY.size):
            bits, set_id, class_id, protocol, port = RULE.unpack(key)
            port_bits = max(bits - PORT_AT_BITS, 0)
            number = int.from_bytes(port.to_bytes(2, "little"), "big")
            yield PolicyRule(
                SetId(set_id), ClassId(class_id), protocol, number, port_bits, is_allowed=value != bytes(KEY.size)
            )

    def change(self, change: PolicyChange) -> None:
        """Apply a change in the order that it specifies. Raises: OSError (ENOSPC if a map is full)."""
        try:
            for entry in change.written:
                name, key, value = _element(entry)
                self._update(name, key, value)
        finally:
            self.bump_epoch()
        for entry in change.removed:
            name, key, _ = _element(entry)
            syscall.map_delete(self._maps[name], key)
        if not all(isinstance(entry, PolicyRule) for entry in change.removed):
            self.bump_epoch()

    # Drops.

    def drops(self) -> tuple[PolicyDrop, ...]:
        """Return the recent drops, newest first."""
        now = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
        recent = []
        addresses = {ifindex: unpacked_address(key) for key, ifindex in self._addresses.items()}
        for key, value in self._items("refusals", REFUSAL.size, REFUSED.size):
            source, destination, set_id, port, protocol, why = REFUSAL.unpack(key)
            reason = why if why >= min(DropReason) else 0
            packets, last_ns = REFUSED.unpack(value)
            recent.append(
                PolicyDrop(
                    set_id=NO_SET if reason else SetId(set_id),
                    is_into=why == BY_INGRESS,
                    source=unpacked_address(source),
                    destination=unpacked_address(destination),
                    protocol=protocol,
                    port=int.from_bytes(port.to_bytes(2, "little"), "big"),
                    packets=packets,
                    age_ms=max(now - last_ns, 0) // 1_000_000,
                    reason=reason,
                    interface=addresses.get(set_id, "") if reason else "",
                )
            )
        return tuple(sorted(recent, key=lambda drop: drop.age_ms))

    # Internal.

    def _free_tag(self) -> int:
        taken = dict.fromkeys(self._tags.values())
        return next(tag for tag in range(1, TAGS_MAX) if tag not in taken)

    def _forget_addresses(self, ifindex: int, kept: Iterable[bytes]) -> None:
        keep = dict.fromkeys(kept)
        for key in [key for key, owner in self._addresses.items() if owner == ifindex and key not in keep]:
            syscall.map_delete(self._maps["owners"], key)
            del self._addresses[key]

    def bump_epoch(self) -> None:
        """Make the programs evaluate each connection again. Raises: OSError."""
        value = bytearray(syscall.map_lookup(self._maps["home"], bytes(4), HOME_SIZE) or bytes(HOME_SIZE))
        _, epoch = STATE.unpack_from(value, STATE_AT)
        STATE.pack_into(value, STATE_AT, bool(self._tags), epoch + 1 & EPOCH_MASK)
        syscall.map_update(self._maps["home"], bytes(4), bytes(value))

    def _update(self, name: str, key: bytes, value: bytes) -> None:
        fd = self._maps[name]
        try:
            syscall.map_update(fd, key, value)
        except OSError as error:
            if error.errno not in (errno.E2BIG, errno.ENOSPC):
                raise
            count = syscall.map_shape(fd)[3]
            why = f"the network policy map '{name}' is full ({count} entries)"
            raise OSError(errno.ENOSPC, why) from error

    def _items(self, name: str, key_size: int, value_size: int) -> Iterator[tuple[bytes, bytes]]:
        fd = self._maps[name]
        key: bytes | None = None
        for _ in range(syscall.map_shape(fd)[3]):
            key = syscall.map_next_key(fd, key, key_size)
            if key is None:
                return
            value = syscall.map_lookup(fd, key, value_size)
            if value is not None:
                yield key, value


def _element(entry: PolicyEntry) -> tuple[str, bytes, bytes]:
    """Return the map name, key and value of an entry."""
    match entry:
        case AddressClass(address, class_id):
            return "classes", packed_address(address), KEY.pack(class_id)
        case BridgeClass(address, class_id):
            return BRIDGE_CLASSES, packed_address(address), KEY.pack(class_id)
        case BlockClass(cidr, class_id):
            return "blocks", pack_prefix(cidr), KEY.pack(class_id)
        case PolicyRule():
            bits = PROTOCOL_BITS if entry.protocol == ANY_PROTOCOL else PORT_AT_BITS + entry.port_bits
            port = int.from_bytes(entry.port.to_bytes(2, "big"), "little")
            key = RULE.pack(bits, entry.set_id, entry.class_id, entry.protocol, port)
            return "rules", key, KEY.pack(entry.is_allowed)


def packed_address(address: str) -> bytes:
    """Return a `struct address`."""
    parsed = ipaddress.ip_address(address)
    return IPV4_PREFIX + parsed.packed if parsed.version == 4 else parsed.packed


def one_of_each_family(packed: Sequence[bytes]) -> bytes:
    """Return the first IPv4 and the first IPv6 address, each as a `struct address` that is 0 if there is none."""
    ipv4 = next((key for key in packed if key.startswith(IPV4_PREFIX)), bytes(ADDRESS_SIZE))
    ipv6 = next((key for key in packed if not key.startswith(IPV4_PREFIX)), bytes(ADDRESS_SIZE))
    return ipv4 + ipv6


def unpacked_address(packed: bytes) -> str:
    """Return a `struct address` as text."""
    if packed.startswith(IPV4_PREFIX):
        return str(ipaddress.IPv4Address(packed[12:]))
    return str(ipaddress.IPv6Address(packed))
