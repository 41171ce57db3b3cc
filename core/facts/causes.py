"""Encodes why an address lease or DNS record exists: the request that created it, and what has happened to it since.

The reason is stored in the replicated record as a comma-separated string. For example, `attach, adopted, ended` is a
lease that was created by an attach request, was restored after its host lost its disk, and whose container has exited.
Released versions make decisions based on this string, so the values of `Cause` and `Mark` must never change.
"""

from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache

SEED = "seed"
"""The reason in a claim to a range that its owner received in the initial division."""
REASONS_MAX = 256
"""The size of the parse cache. Well-behaved peers use about twenty distinct reasons."""
SEPARATOR = ", "


class Cause(Enum):
    """The request that created a lease or DNS record."""

    ALLOCATE = "allocate"
    """A script or plugin requested any address in a subnet."""
    CLAIM = "claim"
    """A script or plugin requested this specific address."""
    ATTACH = "attach"
    """A container was attached."""
    EXPOSE = "expose"
    """The host itself was attached (`weave expose`)."""
    DNS_ADD = "dns-add"
    """A user registered the name manually."""
    SERVICE = "service"
    """The name belongs to a service."""
    OTHER = ""
    """A cause that this version does not know. `Reason.text` holds the original string."""


class Mark(Enum):
    """A state change of a lease or record since it was created."""

    FOUND = "found in the kernel"
    """The lease was not in the journal: the agent adopted the address from an existing interface."""
    ADOPTED = "adopted"
    """A previous incarnation of the host created the lease, and a later one has adopted it."""
    ENDED = "ended"
    """The container has exited. The address is released unless the container restarts soon."""
    PROVISIONAL = "from an abandoned ring"
    """The host leased it from a ring that it later abandoned for an older one, whose containers take precedence."""
    RENUMBERED = "renumbered"
    """It replaces a provisional address that was already in use. `Reason.text` names that address."""
    REUSED = "reused"
    """An ephemeral host has kept it from an exited container, because it was cut off from the other hosts."""
    ALIAS = "alias"
    """For a DNS record: an additional name of a container. Reverse lookups prefer names without this mark."""
    PROJECT = "project only"
    """For a DNS record outside the weave domain: only the containers of the same Compose project resolve it."""
    NETWORK = "network only"
    """For a DNS record `NAME.NETWORK.`, which has no weave domain: only the members of that network resolve it."""


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a fact was written.

    `stored` is the wire format, which `reason_of` parses. `str(reason)` is for display only, and no code parses it.
    """

    cause: Cause
    marks: tuple[Mark, ...] = ()
    """Oldest first."""
    text: str = ""
    """Additional text for display; normally empty."""

    def __str__(self) -> str:
        return self.stored

    @property
    def stored(self) -> str:
        """Return the text that a fact stores for this reason."""
        if not (self.marks or self.text):
            return self.cause.value
        parts = [self.text] if self.cause is Cause.OTHER else [self.cause.value, *([self.text] if self.text else [])]
        return SEPARATOR.join([*parts, *(mark.value for mark in self.marks)])

    def marked(self, mark: Mark) -> Reason:
        """Return the reason with one more mark; the same reason if that mark is the newest already."""
        return self if self.marks[-1:] == (mark,) else replace(self, marks=(*self.marks, mark))

    def without(self, mark: Mark) -> Reason:
        """Return the reason without a mark."""
        return replace(self, marks=tuple(other for other in self.marks if other is not mark))


def taken_over(taker: str, peer: str) -> str:
    """Return the reason of a claim to the range of a removed peer; `removed_owner` parses it."""
    return f"{_TAKEN_OVER}{taker}{_FROM}{peer}{_BY_RMPEER}"


def removed_owner(reason: str) -> str:
    """Return the removed peer in the reason of a claim; empty for other reasons."""
    is_taken_over = reason.startswith(_TAKEN_OVER) and reason.endswith(_BY_RMPEER)
    return reason.removesuffix(_BY_RMPEER).partition(_FROM)[2] if is_taken_over else ""


_TAKEN_OVER, _FROM, _BY_RMPEER = "taken over by ", " from ", " (rmpeer)"
_CAUSES = {cause.value: cause for cause in Cause}
_MARKS = {mark.value: mark for mark in Mark}


@lru_cache(REASONS_MAX)
def reason_of(stored: str) -> Reason:
    """Parse the text of a fact. Any text is accepted, because later versions may add causes."""
    first, *rest = stored.split(SEPARATOR)
    cause = _CAUSES.get(first, Cause.OTHER)
    texts = [first] if cause is Cause.OTHER else []
    texts += [part for part in rest if part not in _MARKS]
    return Reason(cause, tuple(_MARKS[part] for part in rest if part in _MARKS), SEPARATOR.join(texts))
