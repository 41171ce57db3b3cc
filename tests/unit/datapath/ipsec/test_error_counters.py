"""Tests reading the kernel's IPsec error counters. `tests/kernel/ipsec` reads those of a real kernel."""

from pathlib import Path

import pytest

from datapath.ipsec import error_counters


def test_counters_are_read_by_name_and_are_empty_without_statistics(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(error_counters, "XFRM_STAT", tmp_path / "xfrm_stat")
    assert error_counters.esp_errors() == {}
    (tmp_path / "xfrm_stat").write_text("XfrmInError             \t0\n\nnot a counter\nXfrmInStateSeqError     \t12\n")
    assert error_counters.esp_errors() == {"XfrmInError": 0, "XfrmInStateSeqError": 12}
