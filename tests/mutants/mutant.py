"""Loads mutants. A mutant is a deliberate bug, together with the scenario or the test that detects it.

Each mutant is a set of text replacements in the source. The TOML files in this directory define them, by topic:

    [[mutant]]
    name = "answer-before-durable"      # unique
    mistake = "A request is answered before its fact is on disk."
    # Either the simulator detects it, in `scenarios/NAME.json`:
    by = ["I2", "I8"]                   # the invariants that may be violated; "AssertionError" for a failed assertion
    profile = "all"                     # where `--search` looks for a scenario (`sim.run.PROFILES`); default "all"
    # Or a test does, in its own process:
    test = "tests/unit/….py::test_…"
    by = ["Failed"]                     # the exceptions that it may fail with; default "AssertionError"
    [[mutant.edit]]                     # one or more
    file = "core/context.py"
    old = '''…'''                       # must occur exactly once in the file
    new = '''…'''

Source: DeMillo, Lipton & Sayward, "Hints on Test Data Selection" (1978).
"""

import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LISTS = Path(__file__).parent
ROOT = LISTS.parents[1]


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
    """The simulation profile in which to search for a scenario."""
    by: tuple[str, ...] = ("AssertionError",)
    """The failures that count as a detection: names of invariants or exceptions."""
    test: str = ""
    """The node ID of the test that detects it; empty if a scenario does."""

    @property
    def scenario_file(self) -> Path:
        return LISTS / "scenarios" / f"{self.name}.json"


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
        if not (root / edit.file).is_file():
            raise Outdated(f"mutant {mutant.name}: {edit.file} is missing; change tests/mutants/{mutant.topic}.toml")
        text = texts[edit.file] if edit.file in texts else (root / edit.file).read_text("utf-8")
        count = text.count(edit.old)
        if count != 1:
            raise Outdated(
                f"mutant {mutant.name}: its old text occurs {count} times in {edit.file}, and must occur once; "
                f"the code has changed, so change tests/mutants/{mutant.topic}.toml:\n{edit.old}"
            )
        texts[edit.file] = text.replace(edit.old, edit.new)
    yield from texts.items()


def _read(entry: dict[str, Any], topic: str) -> Mutant:
    """Convert a TOML entry to a mutant. Its keys are the fields of `Mutant`, except for `edit`. Any: TOML."""
    fields = {key: tuple(value) if key == "by" else value for key, value in entry.items()}
    edits = fields.pop("edit", ())
    try:
        mutant = Mutant(**fields, topic=topic, edits=tuple(Edit(**edit) for edit in edits))
    except TypeError as error:
        raise Outdated(f"{topic}.toml: {entry.get('name', 'an entry without a name')}: {error}") from None
    if not mutant.edits or not ("by" in entry or mutant.test):
        raise Outdated(f"{topic}.toml: {mutant.name} needs an edit, and the invariants or the test that detect it")
    return mutant
