"""The files that run on another Python than ours work there. `pyproject.toml` lists them, for ruff."""

import glob
import re
import subprocess
import tomllib
from pathlib import Path

import debian_package
import pytest

ROOT = Path(__file__).parents[2]
DEBIAN_12 = Path("/usr/bin/python3.11")
NEEDS_DEBIAN_12 = pytest.mark.skipif(not DEBIAN_12.exists(), reason=f"{DEBIAN_12} is not installed")
FETCHER = ("packaging/fetch_interpreter.py", "packaging/interpreter_lock.py")
SCRIPTS = ("packaging/kubernetes/migrate.py", "packaging/kubernetes/pin_image.py")
COMPILE = "import sys; [compile(open(name).read(), name, 'exec') for name in sys.argv[1:]]"
IMPORT = """
import runpy, sys, unittest.mock
for name in ("rattler", "rattler.networking", "rattler.package_streaming"):
    sys.modules[name] = unittest.mock.Mock()
sys.path[:0] = (".", "packaging")
for name in sys.argv[1:]:
    runpy.run_path(name)
"""
"""Before 3.14, this evaluates the annotations. The fetcher's one library is installed only for our Python."""


def listed_files() -> list[str]:
    """Return the files for which ruff keeps the syntax of an older Python."""
    files: list[str] = []
    for pattern in tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ruff"]["per-file-target-version"]:
        start, choices, end = re.split("[{}]", pattern) if "{" in pattern else (pattern, "", "")
        for choice in choices.split(","):
            matches = glob.glob(start + choice + end, root_dir=ROOT)
            assert matches, f"pyproject.toml lists {start + choice + end}, which does not exist"
            files += matches
    return files


def run_on_debian_12(code: str, *files: str) -> None:
    result = subprocess.run((DEBIAN_12, "-I", "-S", "-B", "-c", code, *files), cwd=ROOT, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr


def test_ruff_keeps_the_older_syntax_in_each_of_them() -> None:
    assert {*debian_package.UPGRADE_CHECK, *FETCHER, *SCRIPTS} <= set(listed_files())


@NEEDS_DEBIAN_12
def test_they_compile_on_debian_12() -> None:
    run_on_debian_12(COMPILE, *listed_files())


@NEEDS_DEBIAN_12
def test_those_that_users_run_can_be_imported_on_debian_12() -> None:
    run_on_debian_12(IMPORT, *debian_package.UPGRADE_CHECK, *FETCHER, *SCRIPTS)


def test_the_migration_script_postpones_its_annotations_for_python_3_8() -> None:
    assert "\nfrom __future__ import annotations\n" in (ROOT / SCRIPTS[0]).read_text()
