"""Tests reading `/proc/PID/stat` of real processes."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from adapters.shared.proc_stat import read_stat


def test_a_command_name_with_parentheses_and_invalid_utf8_does_not_shift_the_fields(tmp_path: Path) -> None:
    program = tmp_path / os.fsdecode(b"a) Z 1 (\xff")
    program.symlink_to(str(shutil.which("sh")))
    with subprocess.Popen((program, "-c", "echo; read _"), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        stat = read_stat(child.pid)
    assert stat.state in ("R", "S", "D")
    assert stat.parent == os.getpid()
    assert stat.start_ticks >= read_stat(os.getpid()).start_ticks > 0
    with pytest.raises(FileNotFoundError):
        read_stat(child.pid)
