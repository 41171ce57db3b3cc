"""Tests that the directories of the node's container runtime are read from its configuration."""

import os
from pathlib import Path

import pytest

from tests.unit.adapters.agent.kubernetes.fake_node import CNI, CONFIG, alarm, write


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
