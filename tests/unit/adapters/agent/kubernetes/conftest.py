"""A node whose file system and processes are temporary directories."""

import os
from pathlib import Path

import pytest

from adapters.agent.kubernetes import container_runtime, node_plugins
from adapters.agent.runtimes.cni import install
from tests.unit.adapters.agent.kubernetes.fake_node import SHIM, write


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the root directory of a fake node that runs containerd."""
    node_root = tmp_path / "1/root"
    (node_root / "usr").mkdir(parents=True)
    write(tmp_path, {"00/comm": "containerd\n", "00/cmdline": "", "00/ns/net": "", f"{os.getppid()}/cmdline": SHIM})
    (tmp_path / "self").symlink_to("00")
    monkeypatch.setattr(container_runtime, "PROCESSES", tmp_path)
    monkeypatch.setattr(node_plugins, "HOST", str(node_root))
    monkeypatch.setattr(install, "NETWORKS", str(node_root / "etc/cni/net.d"))
    return node_root
