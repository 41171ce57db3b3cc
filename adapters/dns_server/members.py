"""Remembers which container is behind each address of a name, for responses that depend on the client.

`answers.py` fills the index, and `client_view.py` reads it. Most names look the same to all clients and are not stored.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from adapters.dns_server.wire import name_bytes

LOCAL = 0
"""The rank of this host's records."""


class Member(NamedTuple):
    """One address of a name. The fields are those of `core.dns.answer_types.HostAnswer`."""

    address: bytes
    """In 16 bytes."""
    ttl_s: int
    rank: int
    is_ready: bool = True
    is_starting: bool = False
    project: str = ""
    group: str = ""


class Membership(NamedTuple):
    """All addresses of a name, and the projects that have the name even without one."""

    members: Sequence[Member] = ()
    reserved_by: Sequence[str] = ()
    needed_by: Sequence[str] = ()
    """The projects that depend on a service with the name."""


class Members:
    """The memberships, by encoded name in lower case."""

    def __init__(self) -> None:
        self.by_name: dict[bytes, Membership] = {}
        self._groups: dict[bytes, dict[bytes, str]] = {}
        """The group of a local address, according to each of its names."""
        self.varying_labels: Counter[bytes] = Counter()
        """The first labels of the names that resolve differently for some client without a relay."""

    def set(self, name: bytes, membership: Membership) -> None:
        """Replace the membership of a name; an empty one removes it."""
        label = first_label(name)
        if (old := self.by_name.pop(name, None)) is not None:
            for address in _local_groups(old):
                del self._groups[address][name]
                if not self._groups[address]:
                    del self._groups[address]
            self.varying_labels[label] -= _varies(old)
            if not self.varying_labels[label]:
                del self.varying_labels[label]
        if membership.members or membership.reserved_by:
            self.by_name[name] = membership
            for address, group in _local_groups(membership).items():
                self._groups.setdefault(address, {})[name] = group
            if _varies(membership):
                self.varying_labels[label] += 1

    def group_of(self, addresses: Sequence[bytes]) -> bytes:
        """Return the encoded DNS group of the local container with these addresses; empty if it has none."""
        groups = (group for address in addresses for group in self._groups.get(address, {}).values())
        return name_bytes(group) if (group := next(groups, "")) else b""


def first_label(name: bytes) -> bytes:
    """Return the first label of an encoded name, with its length byte."""
    return name[: name[0] + 1] if name else b""


def preferred(members: Sequence[Member]) -> Sequence[Member]:
    """Return the members that are ready, or all if none is."""
    return [member for member in members if member.is_ready] or members


def _local_groups(membership: Membership) -> dict[bytes, str]:
    return {member.address: member.group for member in membership.members if member.group and member.rank == LOCAL}


def _varies(membership: Membership) -> bool:
    return not membership.members or any(item.is_starting and item.rank == LOCAL for item in membership.members)
