"""Tests when `weave doctor` suggests the module `esp4_offload`."""

import os
from pathlib import Path

import pytest

from core.health.diagnostic import INFO, OK
from datapath.checks import esp_offload

LISTED = "kernel/net/ipv4/esp4_offload.ko.xz: kernel/net/ipv4/esp4.ko.xz\n"
OTHER = "kernel/net/ipv6/esp6_offload.ko:\n"


@pytest.mark.parametrize(
    ("is_loaded", "indexes", "verdicts"),
    [
        (True, {"modules.dep": LISTED}, [OK]),
        (False, {"modules.dep": OTHER, "modules.builtin": LISTED}, [OK]),
        (False, {"modules.dep": LISTED, "modules.builtin": OTHER}, [INFO]),
        (False, {}, [INFO]),
        (False, {"modules.dep": OTHER}, []),
    ],
)
def test_module_is_suggested_unless_it_is_in_use_or_known_to_be_missing(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_loaded: bool, indexes: dict[str, str], verdicts: list[str]
) -> None:
    monkeypatch.setattr(esp_offload, "LOADED", tmp_path)
    monkeypatch.setattr(esp_offload, "INSTALLED", tmp_path)
    (tmp_path / os.uname().release).mkdir()
    for name, text in indexes.items():
        (tmp_path / os.uname().release / name).write_text(text)
    if is_loaded:
        (tmp_path / "esp4_offload").mkdir()
    assert [finding.verdict for finding in esp_offload.esp_offload_findings()] == verdicts
