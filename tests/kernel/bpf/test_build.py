"""Checks that the eBPF object file in the repository was built from the current source, and is easy to verify."""

import shutil
import subprocess
from pathlib import Path

import pytest

from datapath.bpf import elf, gateway_programs
from tests.kernel.bpf.verifier_steps import BUDGET, verifier_steps
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = pytest.mark.system
BUILD = Path(elf.__file__).parent / "build.sh"


@pytest.mark.skipif(shutil.which("clang") is None, reason="clang is not installed: the object is not compared")
def test_ebpf_object_matches_a_fresh_build_of_the_source(tmp_path: Path) -> None:
    subprocess.run([str(BUILD), str(tmp_path)], check=True)
    assert elf.read(tmp_path / elf.OBJECT.name) == elf.read()
    assert gateway_programs.read_object(tmp_path / gateway_programs.OBJECT.name) == gateway_programs.read_object()


@NEEDS_PRIVILEGES
def test_every_program_leaves_this_kernels_verifier_a_margin() -> None:
    """The count differs between kernels, so `tests/compatibility` checks it on the oldest and the newest."""
    assert {name: steps for name, steps in verifier_steps().items() if steps >= BUDGET} == {}
