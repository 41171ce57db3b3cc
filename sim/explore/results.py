"""Defines the result of simulating one random seed, and reads and writes a batch's (campaign's) results as JSON lines.

Apart from `cpu_ms`, a line depends only on the seed, the profile (the selection of workload and faults) and the code,
so campaigns can be interrupted, resumed and merged. A seed whose worker died has no line.

An interrupted campaign may leave a partial line at the end of its file. Resuming removes it and runs that seed again.
Any other invalid line is reported with its file name and line number, and the file is left unchanged.
"""

import json
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import MISSING, asdict, dataclass, fields
from functools import cache
from hashlib import blake2b
from pathlib import Path

from core.replica import Replica
from sim.run import MakeReplica, run_seed
from sim.scenario_file import dump

CRASH = "crash:"
"""The prefix of a violation that is a traceback."""
HEADLINE_SIZE_MAX = 200
"""Maximum characters in the one-line summary of a violation."""


class ResultError(Exception):
    """A line is not a valid result. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one seed."""

    seed: int
    profile: str
    code: str
    hosts: int
    proof: str
    """Hash of the trace."""
    virtual_ms: int
    """Simulated duration of the run."""
    cpu_ms: int
    """CPU time that the run took."""
    events: int
    """Number of trace lines."""
    converged_ms: int
    """Virtual time from the end of faults until convergence."""
    violation: str
    """Empty if the run passed."""
    marks: dict[str, int]
    """How often each coverage mark was reached."""
    actions: dict[str, int]
    """How often each kind of action was applied."""
    outcomes: dict[str, int]
    """Responses by kind of request. Refusals are counted as `no <kind>`."""
    partition_probes: int = 0
    """How often two containers had to reach each other during a partition."""

    @property
    def invariant(self) -> str:
        """Return the violated invariant, such as `I2` or `crash`; empty if the run passed."""
        return self.violation.partition(":")[0]

    @property
    def headline(self) -> str:
        """Return the violation in one line. For a crash, that is the exception."""
        return headline(self.violation)


@dataclass(frozen=True, slots=True)
class Finding:
    """A result, with the scenario that reproduces it if the seed failed."""

    result: Result
    scenario: str
    """The contents of the scenario file; empty if the run passed."""


@dataclass(frozen=True, slots=True)
class Lost:
    """A seed that has no result because its worker died."""

    seed: int
    why: str
    """How the worker died."""


def find(seed: int, profile: str, make: MakeReplica = Replica) -> Finding:
    """Run a seed in this process."""
    # Measure this thread only, because a Dask worker runs others too.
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
        partition_probes=report.partition_probes,
    )
    return Finding(result, dump(report.scenario) if report.violation else "")


def headline(violation: str) -> str:
    """Summarize a violation in one line."""
    if violation.startswith(CRASH):
        violation = f"{CRASH} {violation.strip().splitlines()[-1]}"
    return " ".join(violation.split())[:HEADLINE_SIZE_MAX]


def line_of(result: Result) -> str:
    """Serialize a result as one line of JSON."""
    return json.dumps(asdict(result), ensure_ascii=False, separators=(",", ":"))


def result_of(line: str) -> Result:
    """Parse a line of a results file. Raises: ResultError, which names the invalid field."""
    try:
        record = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise ResultError(f"not JSON: {error}") from error
    if not isinstance(record, dict):
        raise ResultError("expected an object")
    for field in fields(Result):
        if field.name not in record and field.default is MISSING:
            raise ResultError(f"field '{field.name}': missing")
        if not _KINDS[field.type](record.get(field.name, field.default)):
            raise ResultError(f"field '{field.name}': expected {_NAMES[field.type]}")
    for name in record:
        if name not in Result.__dataclass_fields__:
            raise ResultError(f"field '{name}': unknown")
    return Result(**record)


def _is_number(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def _is_counts(value: object) -> bool:
    return isinstance(value, dict) and all(_is_number(count) for count in value.values())


_KINDS: dict[object, Callable[[object], bool]] = {
    int: _is_number,
    str: lambda value: isinstance(value, str),
    dict[str, int]: _is_counts,
}
_NAMES: dict[object, str] = {int: "a number", str: "a string", dict[str, int]: "an object of numbers"}


def text_of(finding: Finding) -> str:
    """Serialize a finding as one line, for transfer between processes."""
    return json.dumps(asdict(finding))


def finding_of(text: str) -> Finding:
    """Parse the output of `text_of`."""
    record = json.loads(text)
    return Finding(Result(**record["result"]), record["scenario"])


PACKAGES = ("crdt", "core", "sim")
"""The packages whose code determines a run."""
ID_SIZE = 6
"""In bytes. Two versions collide with a probability of about 1 in 10^14."""


@cache
def code_id() -> str:
    """Return the hash of all source files."""
    root = Path(__file__).parents[2]
    digest = blake2b(digest_size=ID_SIZE)
    for package in PACKAGES:
        for path in sorted((root / package).rglob("*.py")):
            digest.update(f"{path.relative_to(root)}\0".encode())
            digest.update(path.read_bytes() + b"\0")
    return digest.hexdigest()


class LedgerError(Exception):
    """The results file cannot be used. The message gives the file, the reason and the remedy."""


class Ledger:
    """A results file that is open for appending. The caller must close it."""

    def __init__(self, path: Path, *, profile: str, is_resumed: bool) -> None:
        """Create a results file, or open an existing one if `is_resumed`. Raises: LedgerError."""
        self.path = path
        self.profile = profile
        self.done: dict[int, Result] = {}
        """The results that the file already contained, by seed."""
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
        """Close the file."""
        self._file.close()

    def add(self, result: Result) -> None:
        """Append a result without buffering, so that it survives a crash of this process. Raises: LedgerError."""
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
