"""Tests the oldest and the newest libraries that `pyproject.toml` allows. All other tests use the pinned ones."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.compatibility import python_packages
from tests.compatibility.python_packages import CHECKOUT
from tests.support.download_cache import UnavailableError
from tests.support.marks import NEEDS_PRIVILEGES

TIMEOUT_S = 900


@pytest.fixture(scope="module", params=["oldest", "newest"])
def python(request: pytest.FixtureRequest) -> Path:
    """Return the interpreter of an environment with such versions."""
    try:
        return python_packages.environment(request.param)
    except UnavailableError as error:
        pytest.skip(f"NOTHING IS TESTED WITH THE {request.param.upper()} VERSIONS: {error}")


def run(python: Path, *args: str | Path, **environment: str) -> None:
    """Run code from the checkout with the given interpreter; it must succeed."""
    command = (python, *args)
    env = {**os.environ, "PYTHONPATH": str(CHECKOUT), **environment}
    result = subprocess.run(
        command, cwd=CHECKOUT, env=env, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert result.returncode == 0, f"{result.stdout[-8000:]}{result.stderr[-2000:]}"


def test_library_dependent_tests_pass(python: Path) -> None:
    run(python, "-m", "pytest", "-p", "no:cacheprovider", *python_packages.TESTS)


@NEEDS_PRIVILEGES
def test_two_hosts_reach_each_other(python: Path, tmp_path: Path) -> None:
    weave = tmp_path / "weave"
    weave.write_text(f'#!/bin/sh\nexec {python} -P -m adapters.command.cli "$@"\n')
    weave.chmod(0o755)
    script = Path(__file__).with_name("two_hosts.py")
    run(python, script, tmp_path, PATH=f"{tmp_path}:{os.environ['PATH']}")
    results = json.loads((tmp_path / "seen.json").read_text())
    assert results["plain"]["reaches"]
    assert results["plain"]["reaches_again"]
    assert "encrypted   sleeve" in results["password"]["connections"]
    assert results["password"]["reaches"]
