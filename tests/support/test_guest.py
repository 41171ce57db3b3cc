"""Tests that the guest runner retries a failed boot, but not a failed script. No guest kernel is needed."""

import os
import select
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from adapters.shared.pidfd import pidfd_open
from tests.support import guest
from tests.support import guest_modules as modules
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

LINUX = """#!/bin/sh
for word; do case $word in weave_out=*) out=${word#weave_out=} ;; esac; done
echo boot >>"$out/boots"
[ "$(wc -l <"$out/boots")" -gt %d ] || exit 1
touch "$out/began"
echo done >"$out/log"
echo %d >"$out/status"
"""


def linux(directory: Path, failures: int, status: int = 0) -> Path:
    """Return a directory with a fake kernel that fails to boot `failures` times, and then reports `status`."""
    file = directory / guest.LINUX
    file.parent.mkdir(parents=True)
    file.write_text(LINUX % (failures, status))
    file.chmod(0o755)
    return directory


def boots(out: Path) -> int:
    return len((out / "boots").read_text().splitlines())


def test_failed_boot_is_retried_with_a_warning(tmp_path: Path) -> None:
    root = linux(tmp_path / "linux", guest.BOOTS_MAX - 1)
    with pytest.warns(UserWarning, match="has failed, the next begins") as caught:
        assert guest.run(tmp_path, tmp_path, linux=root) == "done\n"
    assert (len(caught), boots(tmp_path)) == (guest.BOOTS_MAX - 1, guest.BOOTS_MAX)


@pytest.mark.filterwarnings("ignore:boot")
def test_a_guest_that_never_boots_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(guest.GuestError, match="ended before its script"):
        guest.run(tmp_path, tmp_path, linux=linux(tmp_path / "linux", guest.BOOTS_MAX))
    assert boots(tmp_path) == guest.BOOTS_MAX


def test_a_script_that_fails_is_not_run_again(tmp_path: Path) -> None:
    with pytest.raises(guest.GuestError, match="status 3"):
        guest.run(tmp_path, tmp_path, linux=linux(tmp_path / "linux", 0, status=3))
    assert boots(tmp_path) == 1


def test_memory_is_not_put_where_execution_is_forbidden(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def statvfs(path: str) -> SimpleNamespace:
        return SimpleNamespace(f_bavail=1 << 30, f_frsize=4096, f_flag=0 if path == "/var/tmp" else os.ST_NOEXEC)

    monkeypatch.setattr(os, "statvfs", statvfs)
    kernel = linux(tmp_path / "linux", 0) / guest.LINUX
    kernel.write_text(kernel.read_text().replace("echo done", "echo $TMPDIR"))
    assert guest.run(tmp_path, tmp_path, linux=tmp_path / "linux") == "/var/tmp\n"


def test_guest_ends_when_its_runner_is_killed(tmp_path: Path) -> None:
    (linux(tmp_path, 0) / guest.LINUX).write_text("#!/bin/sh\nexec sleep 600\n")
    code = "import sys; from tests.support.guest import Path, run; out = Path(sys.argv[1]); run(out, out, linux=out)"
    with subprocess.Popen((sys.executable, "-c", code, tmp_path), cwd=Path(__file__).parents[2]) as runner:
        try:
            children = psutil.Process(runner.pid).children
            eventually(lambda: [child.name() for child in children()] == ["sleep"], "the boot")
            ended = pidfd_open(children()[0].pid)
        finally:
            runner.kill()
    with os.fdopen(ended) as pidfd:
        assert select.select([pidfd], [], [], TIMEOUT_S)[0], "the guest still runs"


def test_module_load_failure_is_fatal_unless_the_module_is_optional(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "odd_one.ko").touch()
    monkeypatch.setattr(modules, "libc", SimpleNamespace(syscall=lambda *_: -1))
    monkeypatch.setattr("sys.argv", ["guest_modules.py", str(tmp_path), "odd-one?"])
    modules.main()
    assert "goes on without odd_one: " in capsys.readouterr().out
    monkeypatch.setattr("sys.argv", ["guest_modules.py", str(tmp_path), "odd-one"])
    with pytest.raises(OSError, match="odd_one"):
        modules.main()
