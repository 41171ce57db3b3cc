"""Checks that the eBPF object file in the repository was built from the current source."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from datapath.bpf import elf

BUILD = Path(elf.__file__).parent / "build.sh"


@pytest.mark.skipif(shutil.which("clang") is None, reason="clang is not installed: the object is not compared")
def test_ebpf_object_matches_a_fresh_build_of_the_source(tmp_path: Path) -> None:
    fresh = tmp_path / "fresh.o"
    subprocess.run([str(BUILD), str(fresh)], check=True)
    assert elf.read(fresh) == elf.read()
