"""Tests that a helper process gives up root for good, or warns that it cannot."""

import errno
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from adapters.shared.children import privileges
from adapters.shared.children.privileges import NOBODY, become_nobody
from tests.support.timeouts import UNIT_TIMEOUT_S

SCRIPT = """
from adapters.shared.children.privileges import become_nobody
become_nobody("the helper")
print(open("/proc/self/status").read())
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has privileges to drop")
def test_no_id_group_or_capability_of_root_remains() -> None:
    output = subprocess.check_output(
        [sys.executable, "-c", SCRIPT], text=True, extra_groups=[0], timeout=UNIT_TIMEOUT_S
    )
    status = {name: value.split() for name, _, value in (line.partition(":") for line in output.splitlines())}
    assert (status["Uid"], status["Gid"], status["Groups"]) == ([str(NOBODY)] * 4, [str(NOBODY)] * 4, [])
    assert (int(status["CapPrm"][0], 16), status["NoNewPrivs"]) == (0, ["1"])


def test_container_without_the_capability_to_change_ids_gets_a_warning(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(_groups: list[int]) -> None:
        raise PermissionError(errno.EPERM, "not permitted")

    monkeypatch.setattr(privileges, "os", SimpleNamespace(geteuid=lambda: 0, setgroups=refuse))
    monkeypatch.setattr("ctypes.CDLL", lambda _: SimpleNamespace(prctl=lambda *_: 0))
    become_nobody("the helper")
    assert capsys.readouterr().err == "WARN: the helper cannot drop root: not permitted; allow SETUID and SETGID\n"
