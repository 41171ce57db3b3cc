"""Summarizes a test run from its JUnit XML files: `python -m tests.summary DIRECTORY`.

`PART.xml` holds the first run of a part of the suite, and `PART.retry.xml` the second run of its failures. A test that
passes only in the second run is flaky. The exit status is 1 if a failed test did not pass there.
"""

import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

SLOWEST_FILES = 15
RETRY = ".retry.xml"


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one test in one run."""

    module: str
    name: str
    seconds: float
    outcome: str
    """`passed`, `failed` or `skipped`."""
    message: str

    @property
    def test(self) -> str:
        return f"{self.module}::{self.name}"


def summarize(directory: Path) -> tuple[str, bool]:
    """Return the summary, and whether every test finally passed or was skipped from the start."""
    files = sorted(directory.glob("*.xml"))
    first = [result for file in files if not file.name.endswith(RETRY) for result in _results(file)]
    second = [result for file in files if file.name.endswith(RETRY) for result in _results(file)]
    recovered = _tests(second, "passed") - _tests(second, "failed")
    flaky, failed = _tests(first, "failed") & recovered, _tests(first, "failed") - recovered
    skipped = Counter(result.message for result in first if result.outcome == "skipped")
    seconds: Counter[str] = Counter()
    for result in first:
        seconds[result.module] += result.seconds
    sections = {
        "Slowest files": [f"{total:5.0f} s  {module}" for module, total in seconds.most_common(SLOWEST_FILES)],
        "Skipped": [f"{count:5}  {reason}" for reason, count in skipped.most_common()],
        "Flaky (passed only on retry)": sorted(flaky),
        "Failed": sorted(failed),
    }
    lines = [f"\n{title}:\n  " + "\n  ".join(entries) for title, entries in sections.items() if entries]
    passed = len(_tests(first, "passed") - _tests(first, "failed"))
    counts = f"{passed} passed, {len(flaky)} flaky, {len(failed)} failed, {skipped.total()} skipped"
    return "\n".join((*lines, f"\n{counts}; the duration of each test is in {directory}")), bool(first) and not failed


def _tests(results: list[Result], outcome: str) -> set[str]:
    return {result.test for result in results if result.outcome == outcome}


def _results(file: Path) -> Iterator[Result]:
    for case in ElementTree.parse(file).iter("testcase"):
        skip = case.find("skipped")
        has_failed = case.find("failure") is not None or case.find("error") is not None
        outcome = "failed" if has_failed else "passed" if skip is None else "skipped"
        message = "" if skip is None else skip.get("message", "")
        yield Result(case.get("classname", ""), case.get("name", ""), float(case.get("time", 0)), outcome, message)


if __name__ == "__main__":
    text, has_passed = summarize(Path(sys.argv[1]))
    print(text)
    sys.exit(0 if has_passed else 1)
