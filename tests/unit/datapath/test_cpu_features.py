"""Tests the detection of AES instructions on x86-64 and arm64."""

from __future__ import annotations

from pathlib import Path

import pytest

from datapath import cpu_features


@pytest.mark.parametrize(
    ("cpu_info", "expected"),
    [
        ("processor\t: 0\nflags\t\t: fpu sse2 pclmulqdq aes avx\n", True),
        ("model name\t: aes\nflags\t\t: fpu sse2 vaes\n", False),
        ("processor\t: 0\nFeatures\t: fp asimd aes pmull\n", True),
        ("processor\t: 0\nFeatures\t: fp asimd evtstrm crc32 cpuid\n", False),
        ("", False),
    ],
)
def test_aes_instructions_are_read_from_the_cpu_flags(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cpu_info: str, expected: bool
) -> None:
    (tmp_path / "cpuinfo").write_text(cpu_info)
    monkeypatch.setattr(cpu_features, "CPU_INFO", tmp_path / "cpuinfo")
    assert cpu_features.has_aes_instructions() is expected
