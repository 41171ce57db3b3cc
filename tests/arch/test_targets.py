"""Every test belongs to one `make` target, and the summary of a run hides no failure."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.summary import summarize
from tests.targets import LONG, OLDER_VERSIONS, TARGETS, target_of

ROOT = Path(__file__).parents[2]
PREFIXES = [prefix for prefixes in TARGETS.values() for prefix in prefixes]
SAMPLE = """
import os, pytest
IS_RETRY = "retry" in os.environ["RUN"]
def test_stable(): pass
def test_flaky(): assert IS_RETRY
def test_broken(): assert False
def test_skipped(): pytest.skip("needs root")
def test_vanishing(): pytest.skip("gone") if IS_RETRY else pytest.fail("failed")
@pytest.fixture
def leaky():
    yield
    assert False
def test_bad_teardown(leaky): pass
"""


def test_no_prefix_is_listed_twice() -> None:
    assert len(PREFIXES) == len(set(PREFIXES))


@pytest.mark.parametrize(
    "prefix", sorted({prefix for prefix in (*PREFIXES, *LONG, *OLDER_VERSIONS) if not prefix.endswith("/")})
)
def test_every_listed_file_and_test_exists(prefix: str) -> None:
    """A renamed file or test would silently move to the `make` target of its directory."""
    file, _, test = prefix.partition("[")[0].partition("::")
    assert f"def {test}" in (ROOT / file).read_text("utf-8")


def test_every_listed_case_exists() -> None:
    """Only collection reveals the cases of a parametrized test."""
    cases = [prefix for prefix in PREFIXES if prefix.endswith("]")]
    files = sorted({case.partition("::")[0] for case in cases})
    command = (sys.executable, "-m", "pytest", "--collect-only", "--verbosity=-1", *files)
    collected = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    assert [case for case in cases if case not in collected] == []


@pytest.mark.parametrize(
    ("node_id", "target"),
    [
        ("tests/unit/core/test_new.py::test_one", "test"),
        ("tests/unit/test_sanitizers.py::test_one", "test-system"),
        ("tests/kernel/firewall/test_vpn_loop.py::test_one", "test"),
        ("tests/kernel/test_new.py::test_one", "test-system"),
        ("tests/sim/test_new.py::test_one", "test"),
        ("tests/docker/versions/test_new.py::test_one[newest-spread]", "test-system"),
        ("tests/docker/versions/test_new.py::test_one[installed-spread]", "test-compatibility"),
        ("tests/sim/test_profiles.py::test_first_seed_of_each_profile_violates_no_invariant[swarm]", "test"),
        ("tests/sim/test_profiles.py::test_first_seed_of_each_profile_violates_no_invariant[ageing]", "test-system"),
        ("tests/chaos/test_fixed_seeds.py::test_one[seed1-installed]", "test-compatibility"),
        ("tests/chaos/test_fixed_seeds.py::test_one[seed2-newest]", "test-system"),
        ("tests/new/test_new.py::test_one", "test-system"),
        ("tests/machines/test_new.py::test_one", "test-machines"),
    ],
)
def test_longest_matching_prefix_selects_the_make_target(node_id: str, target: str) -> None:
    assert target_of(node_id) == target


def run_sample(directory: Path, *options: str) -> tuple[str, bool]:
    (directory / "test_sample.py").write_text(SAMPLE)
    for run, selection in (("part", ()), ("part.retry", ("--last-failed",))):
        command = (sys.executable, "-m", "pytest", f"--junitxml={run}.xml", *selection, *options)
        subprocess.run(command, cwd=directory, env={"RUN": run}, capture_output=True, check=False)
    return summarize(directory)


def test_a_test_that_passes_only_on_retry_is_listed_as_flaky(tmp_path: Path) -> None:
    text, has_passed = run_sample(tmp_path, "-k", "stable or flaky or skipped")
    assert has_passed
    assert "Flaky (passed only on retry):\n  test_sample::test_flaky\n" in text
    assert "1  needs root" in text
    assert "1 passed, 1 flaky, 0 failed, 1 skipped" in text


def test_a_failure_counts_unless_the_retry_passes(tmp_path: Path) -> None:
    text, has_passed = run_sample(tmp_path)
    assert not has_passed
    failed = text.partition("Failed:\n")[2].partition("\n\n")[0].split()
    assert failed == [f"test_sample::test_{name}" for name in ("bad_teardown", "broken", "vanishing")]


def test_a_run_without_results_has_not_passed(tmp_path: Path) -> None:
    assert not summarize(tmp_path)[1]
