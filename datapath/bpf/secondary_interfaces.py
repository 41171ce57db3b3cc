"""Extends the policies of a container to its other veth pairs, such as the one to Docker's bridge (`bpf/secondary.h`).

The kernel reports the namespace in which each veth pair ends. A foreign pair that ends in the same one as ours, the
primary interface, belongs to the same container. That needs neither an address nor a request to Docker.

Interfaces are identified by the ifindex of their host end. Every method can raise OSError.

Selectors on Docker's bridges match a local container by its address there, but only in packets that come from its own
veth pair. A neighbour can therefore neither forge that address nor inherit it.
"""

import errno
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from core.kernel.ifnames_and_macs import HOST_IFNAME_PREFIX
from core.kernel.policy_objects import UNCOVERED, Coverage
from datapath.bpf import syscall, tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.policy_maps import ADDRESS_SIZE, KEY, packed_address
from datapath.netlink import changes, interfaces
from datapath.netlink.interfaces import SCOPE_UNIVERSE, Interface

MAP = "secondaries"
PROGRAMS = ((tc_filters.INGRESS, "from_secondary"), (tc_filters.EGRESS, "to_secondary"))
RESOLVERS_MAX = 6
ENTRY = struct.Struct(f"<IHH{2 * ADDRESS_SIZE}s{RESOLVERS_MAX * ADDRESS_SIZE}s")
"""`struct secondary`."""


class Entry(NamedTuple):
    """A value of the map. That of a covered primary interface names itself."""

    primary: int
    coverage: Coverage
    bridge_addresses: bytes = b""
    """The IPv4 and IPv6 address of the bridge."""
    resolvers: bytes = b""
    """The addresses of the host's DNS servers."""


class SecondaryInterfaces:
    """The map and the programs. This object is the map's only writer, so it caches the entries."""

    def __init__(self, map_fd: int, program: Callable[[str], int], resolvers: Callable[[], Sequence[str]]) -> None:
        """`program` loads a program by name, and `resolvers` reads the addresses of the host's DNS servers."""
        self._map = map_fd
        self._program = program
        self._resolvers = resolvers
        self._entries: dict[int, Entry] = {}
        for keys, values in syscall.map_batches(map_fd, KEY.size, ENTRY.size):
            for (index,), fields in zip(KEY.iter_unpack(keys), ENTRY.iter_unpack(values), strict=True):
                primary, ingress, egress, *addresses = fields
                self._entries[index] = Entry(primary, Coverage(bool(ingress), bool(egress)), *addresses)

    def coverage(self, primary: int) -> Coverage:
        """Return the directions in which an interface's policies cover its container. Any thread may call this."""
        entry = self._entries.get(primary)
        return entry.coverage if entry is not None and entry.primary == primary else UNCOVERED

    def is_intact(self, primary: Interface, pairs: Iterable[Interface]) -> bool:
        """Return whether all secondary interfaces of a covered container are up to date. `pairs` are all veth pairs."""
        siblings = {pair.index: pair for pair in pairs if pair.peer_netns_id == primary.peer_netns_id}
        wanted = self._wanted(siblings.values())
        return all(self._is_current(siblings[secondary], its_primary) for secondary, its_primary in wanted.items())

    def set(self, primary: int, coverage: Coverage) -> None:
        """Cover the container of an interface, or stop doing so. Another of its interfaces then takes over."""
        if not any(coverage) and primary not in self._entries:
            return
        if any(coverage):
            # Otherwise the verifier would run while the container's first packets wait.
            self._program_fds()
            self._write(primary, Entry(primary, coverage))
        else:
            self._delete(primary)
        pairs = {pair.index: pair for pair in interfaces.interfaces(kind="veth")}
        wanted = self._wanted(pairs.values())
        namespace = pairs[primary].peer_netns_id if primary in pairs else None
        for secondary, its_primary in wanted.items():
            was_ours = secondary in self._entries and self._entries[secondary].primary == primary
            if was_ours or pairs[secondary].peer_netns_id == namespace:
                self._cover(pairs[secondary], its_primary)
        for index, entry in tuple(self._entries.items()):
            if entry.primary == primary and index != primary and index not in wanted:
                self._uncover(index, is_released=not any(coverage) or index in pairs)

    def forget_removed(self) -> None:
        """Remove the entries of interfaces that have disappeared, and release those that have lost their primary."""
        for index, entry in tuple(self._entries.items()):
            if entry.primary != index and not any(self.coverage(entry.primary)):
                # An agent was killed within `set`.
                self._uncover(index, is_released=True)
            elif entry.primary == index and not interfaces.is_there(index):
                self.set(index, UNCOVERED)

    def _wanted(self, pairs: Iterable[Interface]) -> dict[int, int]:
        """Return the secondary interfaces of covered containers, each with the primary one whose policies apply."""
        inside = sorted((pair for pair in pairs if pair.peer_netns_id is not None), key=lambda pair: pair.index)
        primaries = {pair.peer_netns_id: pair.index for pair in reversed(inside) if any(self.coverage(pair.index))}
        return {
            pair.index: primaries[pair.peer_netns_id]
            for pair in inside
            if pair.peer_netns_id in primaries and is_foreign(pair)
        }

    def _is_current(self, secondary: Interface, primary: int) -> bool:
        entry, fds = self._entries.get(secondary.index), self._program_fds()
        if entry is None or (entry.primary, entry.coverage) != (primary, self.coverage(primary)):
            return False
        # A pair may have been covered before Docker added it to its bridge.
        if entry.bridge_addresses != _bridge_addresses(secondary):
            return False
        return all(tc_filters.runs(secondary.index, parent, name, fds[name]) for parent, name in PROGRAMS)

    def _cover(self, secondary: Interface, primary: int) -> None:
        # Docker keeps the DNS servers that the host had when the container started.
        before = self._entries.get(secondary.index)
        resolvers = self._packed_resolvers() if before is None else before.resolvers
        self._write(secondary.index, Entry(primary, self.coverage(primary), _bridge_addresses(secondary), resolvers))
        try:
            for parent, name in PROGRAMS:
                attach_program(secondary.index, parent, name, self._program(name))
        except OSError:
            # Docker deletes the pair when the container stops.
            if interfaces.is_there(secondary.index):
                raise

    def _uncover(self, secondary: int, *, is_released: bool) -> None:
        """Forget a secondary interface. Unless it `is_released`, a dump may merely have skipped it."""
        if is_released or not interfaces.is_there(secondary):
            _detach(secondary)
            self._delete(secondary)

    def _packed_resolvers(self) -> bytes:
        return b"".join(map(packed_address, self._resolvers()[:RESOLVERS_MAX]))

    def _program_fds(self) -> Mapping[str, int]:
        return {name: self._program(name) for _, name in PROGRAMS}

    def _write(self, index: int, entry: Entry) -> None:
        value = ENTRY.pack(entry.primary, *entry.coverage, entry.bridge_addresses, entry.resolvers)
        syscall.map_update(self._map, KEY.pack(index), value)
        self._entries[index] = entry

    def _delete(self, index: int) -> None:
        syscall.map_delete(self._map, KEY.pack(index))
        self._entries.pop(index, None)


def is_foreign(pair: Interface) -> bool:
    """Return whether a veth pair is not one of ours."""
    return not pair.name.startswith(HOST_IFNAME_PREFIX)


def has_programs(index: int) -> bool:
    """Return whether a secondary interface has its programs, in any version."""
    return all(_has_program(index, parent, name) for parent, name in PROGRAMS)


def detach_all() -> None:
    """Detach the programs from all secondary interfaces, for `weave reset`."""
    for pair in filter(is_foreign, interfaces.interfaces(kind="veth")):
        _detach(pair.index)


def _bridge_addresses(secondary: Interface) -> bytes:
    """Return the host's IPv4 and IPv6 address on the bridge of a pair, or on the pair itself if it has no bridge."""
    own = interfaces.addresses(secondary.master or secondary.index)
    texts = [item.cidr.partition("/")[0] for item in own if item.scope == SCOPE_UNIVERSE]
    ipv4 = next((text for text in texts if ":" not in text), "::")
    ipv6 = next((text for text in texts if ":" in text), "::")
    return packed_address(ipv4) + packed_address(ipv6)


def _detach(index: int) -> None:
    for parent, name in PROGRAMS:
        try:
            if _has_program(index, parent, name):
                changes.remove_bpf_filter(index, parent, tc_filters.HANDLE, tc_filters.PRIORITY)
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def _has_program(index: int, parent: int, name: str) -> bool:
    """The host's uplink may be a veth pair too, with another of our programs."""
    attached = tc_filters.attached(index, parent)
    return attached is not None and attached.name == name
