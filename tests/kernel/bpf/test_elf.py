"""Tests the parser of the eBPF object file."""

from pathlib import Path

import pytest

from datapath.bpf import elf


def test_truncated_ebpf_object_is_rejected(tmp_path: Path) -> None:
    whole = elf.OBJECT.read_bytes()
    for size in (0, 5, 64, len(whole) // 2, len(whole) - 1):
        broken = tmp_path / "broken.o"
        broken.write_bytes(whole[:size])
        with pytest.raises(elf.InvalidObjectFile):
            elf.read(broken)
