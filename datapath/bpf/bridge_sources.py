"""Ties a container's addresses on Docker's bridges to its veth pairs, in the map `bridge_sources` (`bpf/secondary.h`).

Only a packet from one of those pairs matches the selectors of that container. Interfaces are identified by the ifindex
of their host end. Every method can raise OSError.
"""

import struct
from collections.abc import Iterable, Sequence

from datapath.bpf import syscall
from datapath.bpf.policy_maps import ADDRESS_SIZE, KEY, packed_address, unpacked_address
from datapath.bpf.secondary_interfaces import is_foreign
from datapath.netlink import interfaces
from datapath.netlink.interfaces import Interface

MAP = "bridge_sources"
SOURCE = struct.Struct(f"<{ADDRESS_SIZE}sI4x")
"""`struct bridge_source`."""
Source = tuple[bytes, int]
"""An address, and a secondary interface from which it may come."""


class BridgeSources:
    """The map. This object is its only writer, so it caches the entries."""

    def __init__(self, map_fd: int) -> None:
        self._map = map_fd
        self._by_primary: dict[int, set[Source]] = {}
        for keys, values in syscall.map_batches(map_fd, SOURCE.size, KEY.size):
            for source, (primary,) in zip(SOURCE.iter_unpack(keys), KEY.iter_unpack(values), strict=True):
                self._by_primary.setdefault(primary, set()).add(source)

    def __contains__(self, primary: int) -> bool:
        """Return whether an interface on the overlay has addresses. Any thread may call this."""
        return primary in self._by_primary

    def addresses(self, primary: int) -> tuple[str, ...]:
        """Return the addresses that were set for an interface on the overlay, ascending as text."""
        return tuple(sorted({unpacked_address(address) for address, _ in self._by_primary.get(primary, ())}))

    def is_intact(self, primary: Interface, pairs: Iterable[Interface]) -> bool:
        """Return whether its addresses may come from exactly its container's pairs. `pairs` are all veth pairs."""
        return self._by_primary.get(primary.index, set()) == _sources(primary, self.addresses(primary.index), pairs)

    def set(self, primary: Interface, addresses: Sequence[str]) -> bool:
        """Set the addresses of an interface's container; return whether anything has changed."""
        pairs = interfaces.interfaces(kind="veth") if addresses else ()
        return self._replace(primary.index, _sources(primary, addresses, pairs))

    def remove(self, primary: int) -> None:
        """Remove the addresses of an interface."""
        self._replace(primary, frozenset())

    def forget_removed(self) -> None:
        """Remove the entries of interfaces that have disappeared."""
        for primary in tuple(self._by_primary):
            if not interfaces.is_there(primary):
                self.remove(primary)

    def _replace(self, primary: int, wanted: frozenset[Source]) -> bool:
        present = self._by_primary.setdefault(primary, set())
        is_changed = present != wanted
        for source in wanted - present:
            syscall.map_update(self._map, SOURCE.pack(*source), KEY.pack(primary))
            # Another interface of the same container may have had it.
            for others in self._by_primary.values():
                others.discard(source)
            present.add(source)
        for source in present - wanted:
            syscall.map_delete(self._map, SOURCE.pack(*source))
            present.remove(source)
        if not present:
            del self._by_primary[primary]
        return is_changed


def _sources(primary: Interface, addresses: Sequence[str], pairs: Iterable[Interface]) -> frozenset[Source]:
    """Return each address with each secondary interface. Which of them has it does not matter."""
    if primary.peer_netns_id is None:
        return frozenset()
    own = [pair.index for pair in pairs if pair.peer_netns_id == primary.peer_netns_id and is_foreign(pair)]
    return frozenset((packed_address(address), index) for address in addresses for index in own)
