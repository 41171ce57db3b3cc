"""Remembers which container is behind each address of a name, for responses that depend on the client.

`answers.py` fills the index, and `core.dns.resolution` reads it. Names that are the same for all are not stored.
"""

from collections import Counter
from collections.abc import Sequence

from adapters.dns_server.wire import name_bytes
from core.dns.answer_types import LOCAL, Membership


class Members:
    """The memberships, by name in lower case."""

    def __init__(self) -> None:
        self.by_name: dict[str, Membership] = {}
        self._groups: dict[bytes, dict[str, str]] = {}
        """The group of a local address, according to each of its names."""
        self.varying_labels: Counter[bytes] = Counter()
        """The first labels of the names that resolve differently for some client without a relay."""

    def set(self, name: str, membership: Membership) -> None:
        """Replace the membership of a name; an empty one removes it."""
        label = first_label(name_bytes(name))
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

    def group_of(self, addresses: Sequence[bytes]) -> str:
        """Return the DNS group of the local container with these addresses; empty if it has none."""
        for address in addresses:
            if address in self._groups:
                return next(iter(self._groups[address].values()))
        return ""


def first_label(name: bytes) -> bytes:
    """Return the first label of an encoded name, with its length byte."""
    return name[: name[0] + 1] if name else b""


def _local_groups(membership: Membership) -> dict[bytes, str]:
    return {member.address: member.group for member in membership.members if member.group and member.rank == LOCAL}


def _varies(membership: Membership) -> bool:
    return not membership.members or any(item.is_starting and item.rank == LOCAL for item in membership.members)
