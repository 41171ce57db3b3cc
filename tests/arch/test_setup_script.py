"""`setup.sh` waits while another apt process holds a lock. The real apt-get runs, on a private and empty state."""

import fcntl
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.timeouts import TIMEOUT_S

pytestmark = pytest.mark.skipif(shutil.which("apt-get") is None, reason="apt is not installed")
SETUP = Path(__file__).parents[2] / "setup.sh"


def start_apt_get(root: Path, *args: str) -> subprocess.Popen[str]:
    """Run the script's function `apt_get`."""
    for directory in (
        "etc/apt/apt.conf.d",
        "etc/apt/preferences.d",
        "etc/apt/sources.list.d",
        "var/cache/apt/archives",
    ):
        (root / directory).mkdir(parents=True, exist_ok=True)
    (root / "status").touch()
    (root / "apt.conf").write_text(f'Dir "{root}"; Dir::State::status "{root}/status";')
    (function,) = re.findall(r"^apt_get\(\) \{$.*?^\}$", SETUP.read_text(), re.MULTILINE | re.DOTALL)
    env = {**os.environ, "APT_CONFIG": str(root / "apt.conf")}
    script = f'set -eu\n{function}\napt_get "$@"'
    return subprocess.Popen(("sh", "-c", script, "sh", *args), env=env, stderr=subprocess.PIPE, text=True)


@pytest.mark.parametrize(("lock", "command"), [("var/lib/apt/lists/lock", "update"), ("lock-frontend", "install")])
def test_apt_get_waits_for_a_lock(tmp_path: Path, lock: str, command: str) -> None:
    (tmp_path / lock).parent.mkdir(parents=True, exist_ok=True)
    with (tmp_path / lock).open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        process = start_apt_get(tmp_path, command, "-qq")
        first_words = process.stderr.read(len("(waiting"))
    _, errors = process.communicate(timeout=TIMEOUT_S)
    assert (first_words, process.returncode) == ("(waiting", 0), errors


def test_apt_get_reports_other_errors_at_once(tmp_path: Path) -> None:
    process = start_apt_get(tmp_path, "install", "-qq", "missing")
    _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 1
    assert "Unable to locate package missing" in errors
    assert "waiting" not in errors
