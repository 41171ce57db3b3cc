"""Tests the detection of AES instructions on x86-64 and arm64."""

from pathlib import Path

import pytest

from datapath import cpu_features
from datapath.sleeve.aead import is_aegis_fast


@pytest.mark.parametrize(
    ("cpu_info", "for_esp", "for_sleeve"),
    [
        ("processor\t: 0\nflags\t\t: fpu sse2 pclmulqdq aes avx\n", True, True),
        ("processor\t: 0\nflags\t\t: fpu sse2 sse4_2 aes\n", True, False),
        ("model name\t: aes\nflags\t\t: fpu sse2 vaes avx\n", False, False),
        ("processor\t: 0\nFeatures\t: fp asimd aes pmull\n", True, True),
        ("processor\t: 0\nFeatures\t: fp asimd evtstrm crc32 cpuid\n", False, False),
        ("", False, False),
    ],
)
def test_aes_based_ciphers_are_chosen_only_where_the_cpu_accelerates_them(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cpu_info: str, for_esp: bool, for_sleeve: bool
) -> None:
    (tmp_path / "cpuinfo").write_text(cpu_info)
    monkeypatch.setattr(cpu_features, "CPU_INFO", tmp_path / "cpuinfo")
    assert cpu_features.has_aes_instructions() is for_esp
    assert is_aegis_fast.__wrapped__() is for_sleeve
