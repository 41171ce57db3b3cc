"""Decides whether the pattern of an expectation could match any line of its part.

A form describes the lines that `sim.checks.expectations` can produce. It may allow more lines, but never
fewer. The pattern is run over the form as a nondeterministic automaton, whose states are positions in the pattern.
"""

import re
from collections.abc import Collection
from dataclasses import dataclass

from core.ipam.status import ALL_LOST, READY, WAITING
from sim.scenario import GAP, REACHES, WILDCARD
from sim.world.names import TOGETHER, name_of


@dataclass(frozen=True, slots=True)
class Repeated:
    """Any number of characters of one class."""

    character: str
    """A regular expression."""


class OneOf:
    """A choice between forms."""

    def __init__(self, *forms: Form) -> None:
        self.forms = forms


Form = str | Repeated | OneOf | tuple["Form", ...]
"""A string stands for itself, and a tuple for a sequence."""

TEXT = Repeated(r"[\s\S]")
WORD = Repeated(r"\S")
NUMBER = (OneOf(*"0123456789"), Repeated("[0-9]"))
ADDRESS = (Repeated("[0-9a-f]"), OneOf(".", ":"), Repeated("[0-9a-f.:]"))
"""An IP address, with or without a port, or a peer name."""
ADDRESSES = Repeated("[0-9a-f.: ]")
CIDRS = (ADDRESS, "/", NUMBER, Repeated("[0-9a-f.:/ ]"))
OWN_HOLDER = ("weave:", WORD)
"""The agent holds addresses for itself under such names."""
CONNECTION_STATES = OneOf("connecting", "departed", "established", "failed", "pending", "retrying")
ALLOCATOR_STATES = OneOf("idle", ("awaiting consensus", TEXT), "priming", WAITING, ALL_LOST, READY)


def forms_of(nicknames: Collection[str], containers: Collection[str] | None) -> dict[str, Form]:
    """Return the form of each part that is not free text. `containers` is None if they may have any name."""
    host = OneOf(*nicknames, ADDRESS)
    holder: Form = TEXT
    dns_name: Form = (WORD, ".")
    if containers is not None:
        holder = OneOf(*containers, OWN_HOLDER)
        dns_name = OneOf(TOGETHER, *(name_of(container).lower() for container in containers))
    return {
        "answers": (TEXT, ": ", TEXT),
        "connections": (host, " ", CONNECTION_STATES, " ", TEXT),
        "held": (holder, " ", CIDRS),
        "interfaces": (holder, " ", OneOf("", CIDRS), " ", TEXT),
        "names": (dns_name, " ", ADDRESSES),
        "owners": (host, " ", NUMBER, Repeated("[0-9.*^]"), OneOf("", " unreachable")),
        "pending": (holder, " ", TEXT, ": ", TEXT),
        "reaches": (holder, REACHES, holder),
        "state": ALLOCATOR_STATES,
        "stranded": (holder, " ", ADDRESS, " ", TEXT),
        "terminations": NUMBER,
    }


def can_match(pattern: str, form: Form) -> bool:
    """Return whether a pattern matches at least one whole line of a form."""
    pattern = re.sub(f"(?:{WILDCARD.pattern})+", GAP, pattern)
    return len(pattern) in _advance(pattern, _past_wildcards(pattern, {0}), form)


def _advance(pattern: str, positions: set[int], form: Form) -> set[int]:
    """Return the positions that a pattern can reach from `positions` by matching a text of a form."""
    match form:
        case str():
            for character in form:
                positions = _consume(pattern, positions, re.escape(character))
        case Repeated():
            reached = positions
            while reached := _consume(pattern, reached, form.character) - positions:
                positions = positions | reached
        case OneOf():
            positions = {end for choice in form.forms for end in _advance(pattern, positions, choice)}
        case tuple():
            for item in form:
                positions = _advance(pattern, positions, item)
    return positions


def _consume(pattern: str, positions: set[int], character: str) -> set[int]:
    """Match one character, which is given as a regular expression."""
    in_wildcard = {position for position in positions if pattern.startswith(GAP, position)}
    after_literal = {position + 1 for position in positions if re.compile(character).match(pattern, position)}
    return _past_wildcards(pattern, in_wildcard | after_literal)


def _past_wildcards(pattern: str, positions: set[int]) -> set[int]:
    """Add the position after each wildcard, because it may match nothing."""
    return positions | {position + 1 for position in positions if pattern.startswith(GAP, position)}
