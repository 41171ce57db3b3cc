"""Results of seeds: as lines of a campaign's file, and as text between processes.

A line depends on the seed, the profile and the code alone, apart from `cpu_ms`. So campaigns can be interrupted,
resumed and merged. A seed whose worker died has no line.

An interrupted campaign may leave half a line at the end of its file: resuming removes it and runs the seed again. Any
other line that is no result is an error that names file and line; the file is not changed.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, fields
from functools import cache
from hashlib import blake2b
from pathlib import Path

from core.replica import Replica
from sim.run import MakeReplica, run_seed
from sim.scenario_file import dump

CRASH = "crash:"
"""How the violation begins that is a traceback."""
HEADLINE_SIZE_MAX = 200
"""Characters of a violation on one line."""


class ResultError(Exception):
    """A line that is no result; says what is wrong."""


@dataclass(frozen=True, slots=True)
class Result:
    """One seed."""

    seed: int
    profile: str
    """What its swarm looked at."""
    code: str
    hosts: int
    proof: str
    """Hash of the trace."""
    virtual_ms: int
    """How long it took in its world."""
    cpu_ms: int
    """How long it took here."""
    events: int
    """Lines of the trace."""
    converged_ms: int
    """Virtual time from the end of faults until all was well."""
    violation: str
    """What went wrong; empty if nothing did."""
    marks: dict[str, int]
    """How often each marked place was passed."""
    actions: dict[str, int]
    """How often each kind of action took place."""
    outcomes: dict[str, int]
    """Answers by kind of request, those with no as `no <kind>`."""

    @property
    def invariant(self) -> str:
        """Return the name of what was violated: `I2`, `crash`; empty if nothing was."""
        return self.violation.partition(":")[0]

    @property
    def headline(self) -> str:
        """Return the violation in one line; of a crash, which is a traceback, the exception."""
        return headline(self.violation)


@dataclass(frozen=True, slots=True)
class Finding:
    """A result, and of a seed that failed its scenario."""

    result: Result
    scenario: str
    """All that happened, as a scenario's text; empty if nothing went wrong."""


@dataclass(frozen=True, slots=True)
class Lost:
    """A seed without a result."""

    seed: int
    why: str
    """What happened to its worker."""


def find(seed: int, profile: str, make: MakeReplica = Replica) -> Finding:
    """Run a seed here and now."""
    # Of this thread: in a cluster's worker others run, too.
    begin_s = time.thread_time()
    report = run_seed(seed, make, profile=profile)
    result = Result(
        seed=seed,
        profile=profile,
        code=code_id(),
        hosts=len(report.scenario.hosts),
        proof=report.proof,
        virtual_ms=report.virtual_ms,
        cpu_ms=round((time.thread_time() - begin_s) * 1000),
        events=report.events,
        converged_ms=report.converged_ms,
        violation=report.violation,
        marks=report.marks,
        actions=report.actions,
        outcomes=report.outcomes,
    )
    return Finding(result, dump(report.scenario) if report.violation else "")


def headline(violation: str) -> str:
    """Return a violation in one line that people can read."""
    if violation.startswith(CRASH):
        violation = f"{CRASH} {violation.strip().splitlines()[-1]}"
    return " ".join(violation.split())[:HEADLINE_SIZE_MAX]


def line_of(result: Result) -> str:
    """Write a result as JSON on one line."""
    return json.dumps(asdict(result), ensure_ascii=False, separators=(",", ":"))


def result_of(line: str) -> Result:
    """Read a line. Raises: ResultError naming the field."""
    try:
        record = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise ResultError(f"not JSON: {error}") from error
    if not isinstance(record, dict):
        raise ResultError("expected an object")
    for field in fields(Result):
        if field.name not in record:
            raise ResultError(f"field '{field.name}': missing")
        if not _KINDS[str(field.type)](record[field.name]):
            raise ResultError(f"field '{field.name}': expected {_NAMES[str(field.type)]}")
    for name in record:
        if name not in Result.__dataclass_fields__:
            raise ResultError(f"field '{name}': unknown")
    return Result(**record)


def _is_number(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _is_counts(value: object) -> bool:
    return isinstance(value, dict) and all(_is_number(count) for count in value.values())


_KINDS = {"int": _is_number, "str": lambda value: isinstance(value, str), "dict[str, int]": _is_counts}
_NAMES = {"int": "a number", "str": "a string", "dict[str, int]": "an object of numbers"}


def text_of(finding: Finding) -> str:
    """Write a finding on one line."""
    return json.dumps(asdict(finding))


def finding_of(text: str) -> Finding:
    """Read a finding that `text_of` wrote."""
    record = json.loads(text)
    return Finding(Result(**record["result"]), record["scenario"])


FLOORS = ("crdt", "core", "sim")
"""All that a run depends on."""
ID_SIZE = 6
"""Bytes. That two versions are taken for one has a chance of one in 10^14."""


@cache
def code_id() -> str:
    """Return the hash of all source files."""
    root = Path(__file__).parents[2]
    found = blake2b(digest_size=ID_SIZE)
    for floor in FLOORS:
        for path in sorted((root / floor).rglob("*.py")):
            found.update(f"{path.relative_to(root)}\0".encode())
            found.update(path.read_bytes() + b"\0")
    return found.hexdigest()


class LedgerError(Exception):
    """A file that cannot be used; says which, why, and what to do."""


class Ledger:
    """Results on disk, open for more; to be closed."""

    def __init__(self, path: Path, *, profile: str, is_resumed: bool) -> None:
        """Open a file: a new one, or one to go on with. Raises: LedgerError."""
        self.path = path
        self.profile = profile
        self.done: dict[int, Result] = {}
        """What was there already, by seed."""
        try:
            if is_resumed and path.exists():
                self._read()
            self._file = path.open("ab" if is_resumed else "xb", buffering=0)
        except FileExistsError as error:
            text = f"{path} already exists: continue it with --resume, or choose another file"
            raise LedgerError(text) from error
        except OSError as error:
            raise LedgerError(f"cannot write {path}: {error.strerror}") from error

    def close(self) -> None:
        """End it."""
        self._file.close()

    def add(self, result: Result) -> None:
        """Append a result; from then on it survives the end of this process. Raises: LedgerError."""
        try:
            self._file.write((line_of(result) + "\n").encode())
        except OSError as error:
            raise LedgerError(f"cannot write {self.path}: {error.strerror}") from error

    def _read(self) -> None:
        data = self.path.read_bytes()
        whole = data.rpartition(b"\n")[0]
        kept = len(whole) + 1 if whole else 0
        for number, result in self._results(whole):
            for name, then, now in (("profile", result.profile, self.profile), ("code", result.code, code_id())):
                if then != now:
                    text = f"was {then!r}, is now {now!r}: the results cannot be combined; start a new file"
                    raise LedgerError(f"{self.path}, line {number}: field '{name}': {text}")
            self.done[result.seed] = result
        if kept < len(data):
            os.truncate(self.path, kept)

    def _results(self, data: bytes) -> Iterator[tuple[int, Result]]:
        for number, line in enumerate(data.split(b"\n") if data else (), start=1):
            try:
                yield number, result_of(line.decode())
            except (ResultError, UnicodeDecodeError) as error:
                text = f"{self.path}, line {number}: {error}: corrupt, or written by another version; start a new file"
                raise LedgerError(text) from error
