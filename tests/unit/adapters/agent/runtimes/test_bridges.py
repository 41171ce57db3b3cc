"""Tests the discovery of bridges in the network configurations of Podman and CNI runtimes."""

from __future__ import annotations

from pathlib import Path

from adapters.agent.runtimes.bridges import configured_bridges

FILES = {
    "shop.json": '{"driver": "bridge", "network_interface": "shop0"}',
    "lan.json": '{"driver": "macvlan", "network_interface": "eth0"}',
    "10-default.conf": '{"type": "bridge"}',
    "default/nerdctl.conflist": '{"plugins": [{"type": "bridge", "bridge": "nerdctl0"}, {"type": "portmap"}]}',
    "truncated.json": '{"driver": "bri',
    "list.json": "[7]",
}


def test_bridges_are_read_from_valid_files_only(tmp_path: Path) -> None:
    (tmp_path / "default").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    assert sorted(configured_bridges(tmp_path, tmp_path / "missing")) == ["cni0", "nerdctl0", "shop0"]
