"""Tests the probes for kernel features on the running kernel."""

from pathlib import Path

import pytest

from datapath.checks import kernel_features
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]


def test_running_kernel_has_all_required_features() -> None:
    assert kernel_features.missing_features() == ()


def test_an_unprivileged_container_is_named_as_the_cause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "uid_map").write_text("         0     100000      65536\n")
    monkeypatch.setattr(kernel_features, "UID_MAP", str(tmp_path / "uid_map"))
    (problem,) = kernel_features.missing_features()
    assert "unprivileged LXC" in problem
