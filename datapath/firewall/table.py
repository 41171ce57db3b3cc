"""An nftables table as a value. Each feature builds a `Table`, and `datapath.firewall.writer` applies it.

Rules, declarations and elements are text in nft's syntax. A rule's identity is a hash of its text, which the kernel
stores as the rule's comment. Any change of a rule therefore replaces it, whichever release or option has caused it.

Source: `RuleHashes` in nftables/renderer.go of Calico's Felix.
"""

import hashlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from datapath.firewall.hooks import Hook

HASH_SIZE = 6
"""In bytes."""
HASH = re.compile(rf"^#[0-9a-f]{{{2 * HASH_SIZE}}} ?")


class Noted(NamedTuple):
    """A rule with a note from which a restarted agent reads a value back. Without text, it only stores the note."""

    text: str
    note: str


type Rule = str | Noted


@dataclass(frozen=True, slots=True)
class Chain:
    """A chain with its rules in order."""

    name: str
    rules: tuple[Rule, ...]
    hook: Hook | None = None
    """None for a chain that only jumps lead to."""


@dataclass(frozen=True, slots=True)
class Set:
    """A set or a map."""

    name: str
    declaration: str
    """Such as `type ipv4_addr; flags interval`. That of a map has a colon."""
    elements: tuple[str, ...] = ()
    """Those of a map have the form `KEY : VALUE`."""
    is_kept: bool = False
    """The kernel or single operations fill it, so its elements survive when the table is rewritten.

    The kernel cannot change an existing set, so in a table with such a set, another declaration needs another name.
    """

    @property
    def keyword(self) -> str:
        return "map" if " : " in self.declaration else "set"


@dataclass(frozen=True, slots=True)
class Table:
    """A whole table."""

    name: str
    chains: tuple[Chain, ...]
    sets: tuple[Set, ...] = ()
    family: str = "inet"


def chains_of(hooks: Mapping[str, Hook | None], rules: Iterable[tuple[str, Rule]]) -> tuple[Chain, ...]:
    """Return a chain for each name in `hooks`. `rules` has the name of a chain before each rule."""
    by_chain: dict[str, list[Rule]] = {name: [] for name in hooks}
    for name, rule in rules:
        by_chain[name].append(rule)
    return tuple(Chain(name, tuple(by_chain[name]), hook) for name, hook in hooks.items())


def text_of(rule: Rule) -> str:
    """Return a rule without its comment."""
    return rule if isinstance(rule, str) else rule.text or "continue"


def comment_of(rule: Rule) -> str:
    """Return the comment that identifies a rule: the hash of its text, and its note."""
    text, note = (rule, "") if isinstance(rule, str) else rule
    if not text:
        return note
    digest = hashlib.blake2s(text.encode(errors="replace"), digest_size=HASH_SIZE).hexdigest()
    return f"#{digest} {note}".rstrip()


def note_of(comment: str) -> str:
    """Return the note in an installed rule's comment."""
    return HASH.sub("", comment)
