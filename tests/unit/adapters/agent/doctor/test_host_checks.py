"""Tests the summary of `weave doctor`, and its check of the CNI configurations on a Kubernetes node."""

from __future__ import annotations

from pathlib import Path

import pytest

from adapters.agent.doctor.host_checks import check_pod_network
from adapters.agent.subcommands.doctor import summary
from core.health.diagnostic import ERROR, OK, WARNING, Finding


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


def test_summary_lists_errors_first_truncates_warnings_and_counts_passed_checks() -> None:
    warnings = [Finding(WARNING, "peers", f"h{number}\nis away") for number in range(12)]
    findings = [
        Finding(OK, "kernel", "6.1"),
        *warnings,
        Finding(ERROR, "disk", "full", "make room"),
        Finding(OK, "MTU", "1"),
    ]
    lines = summary(findings).splitlines()
    assert lines[:3] == ["wrong  disk: full", "       → make room", "look   peers: h0 is away"]
    assert lines[12:] == ["look   peers: 2 more; use --json to list all", "2 checks are ok"]
