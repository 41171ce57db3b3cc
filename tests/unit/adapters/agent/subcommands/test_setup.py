"""Tests the commands that prepare a host."""

from pathlib import Path

import pytest

from adapters.agent.__main__ import main
from adapters.agent.runtimes.cni import install


def test_setup_fails_and_lists_missing_host_requirements(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("adapters.agent.wiring.host.lacking", lambda: ("no vxlan", "no nftables"))
    assert main(["setup"]) == 1
    assert capsys.readouterr() == ("", "no vxlan\nno nftables\n")


def test_setup_cni_prints_what_it_installs_and_can_remove_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("WEAVE_CNI_PLUGIN_DIR", str(tmp_path / "bin"))
    monkeypatch.setattr(install, "NETWORKS", str(tmp_path / "net.d"))
    assert main(["setup-cni"]) == 0
    paths = list(map(Path, capsys.readouterr().out.splitlines()))
    assert [(path.parent.name, path.is_file()) for path in paths] == [("bin", True), ("net.d", True)]
    assert main(["setup-cni", "--remove"]) == 0
    assert not any(path.exists() for path in paths)
