"""Tests that the CNI plugin is installed where the node's container runtime looks for it, or an alarm explains why not.

Temporary directories stand in for the node's file system and processes.
"""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import pytest

from adapters.agent.kubernetes import container_runtime, node_plugins
from adapters.agent.kubernetes.node_plugins import NodePlugins
from adapters.agent.runtimes.cni import install

SHIM = "shim\0-address\0/run/containerd/containerd.sock"
CONFIG = "etc/containerd/config.toml"
CNI = '[plugins."io.containerd.grpc.v1.cri".cni]\n'


def write(directory: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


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


def alarm(root: Path, *with_host_port: str) -> str:
    env = {"WEAVE_CNI_PLUGIN_DIR": str(root / "opt/cni/bin"), "WEAVE_RUNTIME_DIR": str(root / "run")}
    plugins = NodePlugins(env, lambda: with_host_port)
    asyncio.run(plugins.offer())
    return plugins.alarm()


def test_install_creates_no_directories_under_usr(root: Path) -> None:
    assert alarm(root) == ""
    assert not any((root / "usr").iterdir())
    assert (root / "run" / install.READY).exists()


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({CONFIG: f'{CNI}bin_dir = "/srv"'}, "looks for plugins in /srv,"),
        ({CONFIG: f'{CNI}conf_dir = "/srv"'}, "looks for networks in /srv,"),
        ({CONFIG: 'imports = ["d/*"]', "etc/containerd/d/a": f'{CNI}bin_dirs = ["/a", "/b"]'}, "in /a or /b,"),
        ({"etc/cni/net.d/10-weave.conflist": '{"plugins": [{"type": "portmap"}]}'}, "names the plugin portmap"),
    ],
)
def test_plugin_or_config_that_the_runtime_cannot_find_raises_an_alarm(
    root: Path, files: dict[str, str], message: str
) -> None:
    write(root, files)
    assert message in alarm(root)


@pytest.mark.parametrize("text", [f'grpc.address = "/run/other.sock"\n{CNI}bin_dir = "/srv"', "[", "plugins = 5"])
def test_unrelated_or_invalid_containerd_config_raises_no_alarm(root: Path, text: str) -> None:
    write(root, {CONFIG: text})
    assert alarm(root) == ""


def test_the_socket_of_containerd_is_found_in_version_4_of_its_configuration(root: Path, tmp_path: Path) -> None:
    grpc = "version = 4\n[plugins.'io.containerd.server.v1.grpc']\naddress = '/run/k3s/containerd.sock'\n"
    write(root, {CONFIG: f"{grpc}[plugins.'io.containerd.cri.v1.runtime'.cni]\nbin_dirs = ['/srv']"})
    assert alarm(root) == "", "the agent's pod belongs to another containerd"
    write(tmp_path, {f"{os.getppid()}/cmdline": "shim\0-address\0/run/k3s/containerd.sock"})
    assert "looks for plugins in /srv," in alarm(root)


def test_cri_o_plugin_directory_is_used_and_a_portmap_symlink_is_followed(root: Path, tmp_path: Path) -> None:
    write(tmp_path, {"00/comm": "crio\n", f"{os.getppid()}/cmdline": "conmon"})
    write(root, {"etc/crio/crio.conf.d/a": 'crio.network.plugin_dirs = ["/usr/libexec/cni"]', "srv/all": ""})
    (root / "usr/libexec/cni").mkdir(parents=True)
    assert "hostPort of shop/web does nothing" in alarm(root, "shop/web")
    (root / "usr/libexec/cni/portmap").symlink_to("/srv/all")
    assert alarm(root, "shop/web") == ""


def chain(root: Path, versions: list[str], **changes: object) -> Path:
    """Append a plugin that supports these versions to the configuration; return the configuration's path."""
    write(root, {"opt/cni/bin/mesh": f"#!/bin/sh\necho '{json.dumps({'supportedVersions': versions})}'\n"})
    (root / "opt/cni/bin/mesh").chmod(0o755)
    file = root / "etc/cni/net.d" / install.NETWORK
    network = json.loads(file.read_text())
    file.write_text(json.dumps({**network, "plugins": [*network["plugins"], {"type": "mesh"}], **changes}))
    return file


def test_versions_that_an_appended_plugin_lacks_are_no_longer_offered(root: Path) -> None:
    alarm(root)
    file = chain(root, ["0.3.1", "0.4.0", "1.0.0"])
    edited = json.loads(file.read_text())
    assert "1.1.0" in edited["cniVersions"]
    assert alarm(root) == ""
    assert json.loads(file.read_text()) == {**edited, "cniVersions": ["0.3.1", "0.4.0", "1.0.0"]}


@pytest.mark.parametrize(("supported", "requested"), [("0.3.1", "0.4.0"), ("1.0.0", "1.1.0")])
def test_appended_plugin_that_lacks_the_required_version_raises_an_alarm(
    root: Path, supported: str, requested: str
) -> None:
    alarm(root)
    chain(root, [supported], cniVersion=requested)
    assert f"requests CNI {requested}, but the plugin mesh supports {supported};" in alarm(root)
