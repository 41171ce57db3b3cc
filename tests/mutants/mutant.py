"""Loads mutants and applies them to a copy of the code. A mutant is a deliberate bug that the simulator should find.

Each mutant is a set of text replacements in `core` or `crdt`. The TOML files in this directory define them, by topic:

    [[mutant]]
    name = "answer-before-durable"      # unique
    mistake = "A request is answered before its fact is on disk."
    profile = "all"                     # the workload and faults to simulate (`sim.run.PROFILES`); default "all"
    by = ["I2", "I8"]                   # the invariants expected to detect it; "crash" for a failed assertion
    seeds = 100                         # the maximum number of random seeds to try
    survives = "…"                      # only if the simulator cannot detect it: the reason
    [[mutant.edit]]                     # one or more
    file = "core/context.py"
    old = '''…'''                       # must occur exactly once in the file
    new = '''…'''

Source: DeMillo, Lipton & Sayward, "Hints on Test Data Selection" (1978).
"""

from __future__ import annotations

import shutil
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LISTS = Path(__file__).parent
ROOT = LISTS.parents[1]
PACKAGES = ("crdt", "core", "sim")
"""The packages that a simulation needs. Only the first two may be mutated."""
SEEDS = 1000


class Outdated(Exception):
    """A mutant's definition is invalid, or no longer matches the code."""


@dataclass(frozen=True, slots=True)
class Edit:
    """One text replacement."""

    file: str
    """Path within the repository."""
    old: str
    """The text to replace, which must occur exactly once."""
    new: str
    """The replacement."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """A deliberate bug."""

    name: str
    """A unique, hyphenated name."""
    mistake: str
    """A one-sentence description of the bug."""
    edits: tuple[Edit, ...]
    """The replacements that inject the bug."""
    topic: str
    """The name of the TOML file that defines it, without the extension."""
    profile: str = "all"
    """The simulation profile that is expected to detect it."""
    by: tuple[str, ...] = ()
    """The invariants that are expected to detect it, or `crash`."""
    seeds: int = SEEDS
    """The maximum number of seeds to try."""
    survives: str = ""
    """Why no seed can detect it; empty if it must be detected."""


def mutants(directory: Path = LISTS) -> tuple[Mutant, ...]:
    """Load the mutants of all TOML files, ordered by topic. Raises: Outdated."""
    by_name: dict[str, Mutant] = {}
    for path in sorted(directory.glob("*.toml")):
        for entry in tomllib.loads(path.read_text("utf-8")).get("mutant", ()):
            mutant = _read(entry, path.stem)
            if mutant.name in by_name:
                raise Outdated(f"{path.name}: there are two mutants called {mutant.name}; rename one")
            by_name[mutant.name] = mutant
    return tuple(by_name.values())


def changed(mutant: Mutant, root: Path = ROOT) -> Iterator[tuple[str, str]]:
    """Yield the path and new contents of every file that a mutant changes. Raises: Outdated."""
    texts: dict[str, str] = {}
    for edit in mutant.edits:
        text = texts[edit.file] if edit.file in texts else (root / edit.file).read_text("utf-8")
        count = text.count(edit.old)
        if count != 1:
            raise Outdated(
                f"mutant {mutant.name}: its old text occurs {count} times in {edit.file}, and must occur once; "
                f"the code has changed, so change tests/mutants/{mutant.topic}.toml:\n{edit.old}"
            )
        texts[edit.file] = text.replace(edit.old, edit.new)
    yield from texts.items()


def plant(mutant: Mutant | None, directory: Path, root: Path = ROOT) -> None:
    """Copy the code at `root` to a directory, and apply the mutant if one is given. Raises: Outdated."""
    texts = [] if mutant is None else list(changed(mutant, root))
    for package in PACKAGES:
        shutil.copytree(root / package, directory / package)
    for path, text in texts:
        (directory / path).write_text(text, "utf-8")


def _read(entry: dict[str, Any], topic: str) -> Mutant:
    """Convert a TOML entry to a mutant. Its keys are the fields of `Mutant`, except for `edit`. Any: TOML."""
    fields = {**entry, "by": tuple(entry.get("by", ())), "topic": topic}
    edits = fields.pop("edit", ())
    try:
        mutant = Mutant(**fields, edits=tuple(Edit(**edit) for edit in edits))
    except TypeError as error:
        raise Outdated(f"{topic}.toml: {entry.get('name', 'an entry without a name')}: {error}") from None
    if not mutant.edits or not (mutant.by or mutant.survives):
        raise Outdated(f"{topic}.toml: {mutant.name} needs an edit, and who may catch it or why it survives")
    return mutant
