"""Every test belongs to one `make` target, and the summary of a run hides no failure."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.summary import CPU_FILE, summarize
from tests.support.marks import NEEDS_PRIVILEGES
from tests.targets import BUDGETS_S, DIRECTORIES, LONG

ROOT = Path(__file__).parents[2]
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
MARKED = """
import pytest
pytestmark = pytest.mark.system
def test_file(): pass
@pytest.mark.quick
@pytest.mark.parametrize("case", ["own", pytest.param("slow", marks=pytest.mark.nightly("a second variant"))])
def test_function(case): pass
"""
DAEMON = """
import subprocess, sys
BUSY = "import time\\nwhile time.process_time() < 0.5: pass"
def test_daemon():
    # The pipe closes when the daemon exits, but nobody waits for that process.
    subprocess.run(("setsid", "--fork", sys.executable, "-c", BUSY), stdout=subprocess.PIPE, check=True)
"""
PRINT_TARGETS = """
from tests.targets import target_of
def pytest_collection_modifyitems(items):
    for item in items:
        print("target:", item.name, target_of(item))
"""


def test_every_listed_file_and_directory_exists() -> None:
    assert [
        path
        for path in (*DIRECTORIES, *LONG, *BUDGETS_S["test"], *BUDGETS_S["test-system"])
        if not (ROOT / path).exists()
    ] == []


def collect(directory: Path, files: dict[str, str]) -> subprocess.CompletedProcess[str]:
    for name, text in {"conftest.py": PRINT_TARGETS, **files}.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    command = (sys.executable, "-P", "-m", "pytest", "--collect-only", "-qs")
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)


def test_nearest_marker_or_directory_selects_the_make_target(tmp_path: Path) -> None:
    directories = {"core": "unit/core", "simulator": "unit/sim", "new": "new", "machines": "machines"}
    files = {f"tests/{path}/test_{name}.py": f"def test_{name}(): pass" for name, path in directories.items()}
    output = collect(tmp_path, {**files, "tests/unit/test_marked.py": MARKED}).stdout
    assert dict(re.findall(r"target: (\S+) (\S+)", output)) == {
        "test_core": "test",
        "test_simulator": "test-system",
        "test_new": "test-system",
        "test_machines": "test-machines",
        "test_file": "test-system",
        "test_function[own]": "test",
        "test_function[slow]": "test-compatibility",
    }


def test_nightly_marker_needs_a_reason(tmp_path: Path) -> None:
    result = collect(tmp_path, {"tests/test_marked.py": MARKED.replace('("a second variant")', "")})
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert "test_function[slow] does not say why CI omits it" in result.stderr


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


@NEEDS_PRIVILEGES
def test_a_daemon_counts_towards_the_budget_of_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tests/busy").mkdir(parents=True)
    (tmp_path / "tests/busy/test_daemon.py").write_text(DAEMON)
    command = (sys.executable, "-P", "-m", "pytest", "-p", "tests.cpu_time", "--junitxml=target/part.xml")
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=True)
    monkeypatch.setitem(BUDGETS_S, "target", {"tests/": 0, "tests/busy/": 0})

    text, has_passed = summarize(tmp_path / "target")
    assert has_passed
    assert re.findall(r"(\S+)  is over its budget", text) == ["tests/busy/"]
    seconds, file = (tmp_path / "target" / CPU_FILE).read_text().split()
    assert file == "tests/busy/test_daemon.py"
    assert float(seconds) >= 0.5


def test_a_run_without_results_has_not_passed(tmp_path: Path) -> None:
    assert not summarize(tmp_path)[1]
