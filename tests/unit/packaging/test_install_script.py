"""Tests how the install script starts the image's Python. `tests/compatibility/test_debian_11.py` runs all of it."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / "packaging/weave.sh"
LOADER = '#!/bin/sh\nshift 4\nexec "$@"\n'
"""Stands in for the image's dynamic loader, and skips its two options."""


@pytest.fixture
def python(tmp_path: Path) -> Path:
    """Return the wrapper that the script writes, here for the Python that runs the tests."""
    root = tmp_path / "root"
    (root / "usr/bin").mkdir(parents=True)
    (root / "usr/bin/real").symlink_to(sys.executable)
    (root / "usr/bin/python3").symlink_to("real")
    (root / "loader").write_text(LOADER)
    (root / "loader").chmod(0o755)
    root.with_suffix(".new").symlink_to(root)
    lines = re.findall(r"^wrap\(\) \{$.*?^\}$|^wrap usr/bin/python3 .*?$", SCRIPT.read_text(), re.MULTILINE | re.DOTALL)
    subprocess.run(("sh", "-euc", "\n".join((f"root={root} libraries=. loader=loader", *lines))), check=True)
    return root / "usr/bin/python3"


def evaluate(python: Path, expression: str, **environment: str) -> str:
    command = (python, "-c", f"import os, sys; print({expression})")
    return subprocess.check_output(command, env=environment, text=True).strip()


def test_python_trusts_the_hosts_authorities_unless_the_user_names_others(python: Path) -> None:
    directory = "os.environ.get('SSL_CERT_DIR')"
    assert evaluate(python, directory) == "/etc/ssl/certs"
    assert evaluate(python, directory, SSL_CERT_DIR="/srv/authorities") == "/srv/authorities"


def test_python_ignores_the_users_packages(python: Path) -> None:
    assert evaluate(python, "sys.flags.no_user_site") == "1"
