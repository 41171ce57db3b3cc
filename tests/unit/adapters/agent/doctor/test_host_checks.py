"""Tests the check of the CNI configurations on a Kubernetes node by `weave doctor`."""

from __future__ import annotations

from pathlib import Path

import pytest

from adapters.agent.doctor.host_checks import check_pod_network
from core.health.diagnostic import ERROR, OK, WARNING


@pytest.mark.parametrize(
    ("files", "verdict", "expected"),
    [
        (("10-weave.conflist", ".10-weave.conflist.new", "cni.lock"), OK, "10-weave.conflist"),
        ((), WARNING, "has no 10-weave.conflist"),
        (("10-weave.conflist", "87-podman-bridge.conflist"), WARNING, "other networks: 87-podman-bridge.conflist"),
        (("10-flannel.conflist", "10-weave.conflist"), ERROR, "10-flannel.conflist takes precedence over"),
    ],
)
def test_cni_config_check_reports_missing_shadowed_and_additional_configs(
    tmp_path: Path, files: tuple[str, ...], verdict: str, expected: str
) -> None:
    for name in files:
        (tmp_path / name).touch()
    finding = check_pod_network(tmp_path)
    assert finding.verdict == verdict
    assert expected in finding.result
