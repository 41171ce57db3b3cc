"""Summarizes a test run from its JUnit XML files: `python -m tests.summary DIRECTORY`.

`PART.xml` holds the first run of a part of the suite, and `PART.retry.xml` the second run of its failures. A test that
passes only in the second run is flaky. The exit status is 1 if a failed test did not pass there.

The CPU time of each file is kept in `cpu-seconds.tsv`. A directory over its budget is marked, but does not fail the
run, because machines differ in speed.
"""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from tests.cpu_time import PROPERTY
from tests.targets import BUDGETS_S

SLOWEST_FILES = 15
CPU_FILE = "cpu-seconds.tsv"
RETRY = ".retry.xml"


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one test in one run."""

    module: str
    name: str
    seconds: float
    cpu_s: float
    """Zero if it was not measured."""
    outcome: str
    """`passed`, `failed` or `skipped`."""
    message: str

    @property
    def test(self) -> str:
        return f"{self.module}::{self.name}"

    @property
    def file(self) -> str:
        return f"{self.module.replace('.', '/')}.py"


def summarize(directory: Path) -> tuple[str, bool]:
    """Return the summary, and whether every test finally passed or was skipped from the start."""
    files = sorted(directory.glob("*.xml"))
    first = [result for file in files if not file.name.endswith(RETRY) for result in _results(file)]
    second = [result for file in files if file.name.endswith(RETRY) for result in _results(file)]
    recovered = _tests(second, "passed") - _tests(second, "failed")
    flaky, failed = _tests(first, "failed") & recovered, _tests(first, "failed") - recovered
    skipped = Counter(result.message for result in first if result.outcome == "skipped")
    seconds: Counter[str] = Counter()
    cpu_s: Counter[str] = Counter()
    for result in first:
        seconds[result.file] += result.seconds
        cpu_s[result.file] += result.cpu_s
    if first:
        (directory / CPU_FILE).write_text("".join(f"{total:.1f}\t{file}\n" for file, total in cpu_s.most_common()))
    slowest = seconds.most_common(SLOWEST_FILES)
    sections = {
        "Slowest files, with their CPU time": [
            f"{total:5.0f} s {cpu_s[file]:5.0f} s  {file}" for file, total in slowest
        ],
        "CPU time and budget": list(_budget_lines(cpu_s, BUDGETS_S.get(directory.name, {}))),
        "Skipped": [f"{count:5}  {reason}" for reason, count in skipped.most_common()],
        "Flaky (passed only on retry)": sorted(flaky),
        "Failed": sorted(failed),
    }
    lines = [f"\n{title}:\n  " + "\n  ".join(entries) for title, entries in sections.items() if entries]
    passed = len(_tests(first, "passed") - _tests(first, "failed"))
    counts = f"{passed} passed, {len(flaky)} flaky, {len(failed)} failed, {skipped.total()} skipped"
    return "\n".join((*lines, f"\n{counts}; the duration of each test is in {directory}")), bool(first) and not failed


def _budget_lines(cpu_s: Counter[str], budgets_s: Mapping[str, int]) -> Iterator[str]:
    """Yield a line for each budget. A file counts for the longest directory that contains it."""
    if not budgets_s:
        return
    if not cpu_s.total():
        yield "not measured, because the kernel does not permit perf_event_open(2) to this user"
        return
    spent_s: Counter[str] = Counter()
    for file, seconds in cpu_s.items():
        spent_s[max(filter(file.startswith, budgets_s), key=len)] += seconds
    for directory, budget_s in budgets_s.items():
        remark = "  is over its budget; see tests/README.md" if spent_s[directory] > budget_s else ""
        yield f"{spent_s[directory]:5.0f} s {budget_s:5} s  {directory}{remark}"


def _tests(results: list[Result], outcome: str) -> set[str]:
    return {result.test for result in results if result.outcome == outcome}


def _results(file: Path) -> Iterator[Result]:
    for case in ElementTree.parse(file).iter("testcase"):
        skip = case.find("skipped")
        has_failed = case.find("failure") is not None or case.find("error") is not None
        outcome = "failed" if has_failed else "passed" if skip is None else "skipped"
        message = "" if skip is None else skip.get("message", "")
        cpu_s = sum(float(item.get("value", 0)) for item in case.iterfind(f"properties/property[@name='{PROPERTY}']"))
        module, name, seconds = case.get("classname", ""), case.get("name", ""), float(case.get("time", 0))
        yield Result(module, name, seconds, cpu_s, outcome, message)


if __name__ == "__main__":
    text, has_passed = summarize(Path(sys.argv[1]))
    print(text)
    sys.exit(0 if has_passed else 1)
