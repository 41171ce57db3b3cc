"""The reasons why a host has leased an address or registered a name: typed for code, and in words for people.

A fact stores its reason as one text: the cause, then marks for what has happened since, separated by commas (`attach,
adopted, ended`). `Reason.stored` writes that text, and `reason_of` parses it. Version 0.1.0 uses the same text and
makes decisions by it, so the values of `Cause` and `Mark` are part of the format of facts and never change. People are
shown `str(reason)`. No code parses that, so its wording is free.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache

SEED = "seed"
"""Reason of a claim to a range that the owner got in the initial division."""
REASONS_MAX = 256
"""Parsed reasons in the cache. There are some twenty, unless peers invent others."""
SEPARATOR = ", "


class Cause(Enum):
    """The request that led to an address or a name."""

    ALLOCATE = "allocate"
    """A script or plugin asked for any address of a subnet."""
    CLAIM = "claim"
    """A script or plugin asked for that very address."""
    ATTACH = "attach"
    """A container was put on the network."""
    EXPOSE = "expose"
    """The host itself was put on the network."""
    DNS_ADD = "dns-add"
    """A user registered the name by hand."""
    SERVICE = "service"
    """The name belongs to a service."""
    OTHER = ""
    """A cause that this version does not know; the text of the reason has the words of the writer."""


class Mark(Enum):
    """What has happened to an address since it was requested."""

    FOUND = "found in the kernel"
    """No journal had the lease: the agent found the address on an interface in use."""
    ADOPTED = "adopted"
    """An previous incarnation of the host leased it, and a later one has adopted the lease."""
    ENDED = "ended"
    """The container that had it has ended. It is released unless the container comes back soon."""
    PROVISIONAL = "from an abandoned ring"
    """The host leased it before it gave way to an older ring. A container of that ring has the prior right to it."""
    RENUMBERED = "renumbered"
    """It replaces a provisional address that was in use; the text of the reason names that one."""
    ALIAS = "alias"
    """Of a DNS record: a further name of a container. Reverse lookups prefer names without this mark."""


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a fact was written."""

    cause: Cause
    marks: tuple[Mark, ...] = ()
    """Oldest first."""
    text: str = ""
    """Words that the writer added for people; normally empty."""

    def __str__(self) -> str:
        return self.stored

    @property
    def stored(self) -> str:
        """Return the text that a fact stores for this reason."""
        if not (self.marks or self.text):
            return self.cause.value
        words = [self.text] if self.cause is Cause.OTHER else [self.cause.value, *([self.text] if self.text else [])]
        return SEPARATOR.join([*words, *(mark.value for mark in self.marks)])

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
    texts += [word for word in rest if word not in _MARKS]
    return Reason(cause, tuple(_MARKS[word] for word in rest if word in _MARKS), SEPARATOR.join(texts))
