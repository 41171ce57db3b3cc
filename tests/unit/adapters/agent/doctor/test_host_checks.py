"""Tests the check of the CNI configurations on a Kubernetes node by `weave doctor`."""

from pathlib import Path

import pytest

from adapters.agent.doctor.host_checks import check_pod_network, host_findings
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options.settings import parse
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


def test_host_that_was_never_launched_is_advised_to_encrypt(tmp_path: Path) -> None:
    def advice() -> str:
        return next(host_findings(parse([f"--data-dir={tmp_path}"], {"WEAVE_RUNTIME_DIR": str(tmp_path)}))).advice

    assert "'weave launch --secure'" in advice()
    (tmp_path / JOURNAL_FILE).touch()
    assert "'weave launch --resume'" in advice()


def test_user_who_cannot_read_the_data_is_not_advised_to_start_a_new_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = parse([f"--data-dir={tmp_path}"], {"WEAVE_RUNTIME_DIR": str(tmp_path)})
    monkeypatch.setattr("os.access", lambda *_: False)
    assert "'weave launch --resume'" in next(host_findings(settings)).advice
