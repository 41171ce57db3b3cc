"""Tests installing and removing the CNI plugin and its network configuration."""

import json
import os
import platform
import subprocess
from pathlib import Path

import pytest

from adapters.agent.runtimes.cni import install
from adapters.agent.runtimes.cni.install import (
    InstallError,
    install_plugin,
    remove_network,
    remove_plugin,
    write_network,
)
from adapters.agent.runtimes.cni.versions import SUPPORTED


def test_plugin_is_replaced_by_a_new_inode_so_that_it_may_be_running(tmp_path: Path) -> None:
    directory = tmp_path / "new" / "bin"
    old = install_plugin(directory)
    before = old.stat().st_ino
    assert install_plugin(directory) == old
    assert old.stat().st_ino != before, "a running executable cannot be overwritten"
    assert [item.name for item in directory.iterdir()] == ["weave-net"]
    process = subprocess.run(
        (str(old),), input="", env={"CNI_COMMAND": "VERSION"}, capture_output=True, text=True, check=True
    )
    assert json.loads(process.stdout)["supportedVersions"] == list(SUPPORTED)


def test_unsupported_architecture_error_lists_the_supported_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")
    with pytest.raises(InstallError, match="riscv64, only for x86_64 and aarch64"):
        install_plugin(tmp_path)


def test_a_network_configuration_is_written_once_and_removed(tmp_path: Path) -> None:
    (tmp_path / "10-weave.conf").write_text("{}")
    path = write_network(tmp_path, tmp_path)
    assert [item.name for item in tmp_path.iterdir()] == ["10-weave.conflist"]
    conflist = json.loads(path.read_text())
    assert conflist["plugins"][0]["type"] == "weave-net"
    assert conflist["cniVersion"] in conflist["cniVersions"]
    assert set(conflist["cniVersions"]) <= set(SUPPORTED)
    path.write_text("changed by people")
    write_network(tmp_path, tmp_path)
    assert path.read_text() == "changed by people"
    remove_network(tmp_path)
    remove_network(tmp_path)
    assert not any(tmp_path.iterdir())


def test_error_names_the_old_config_that_cannot_be_removed(tmp_path: Path) -> None:
    (tmp_path / "10-weave.conf").mkdir()
    with pytest.raises(InstallError, match=r"cannot remove .*/10-weave\.conf: "):
        write_network(tmp_path, tmp_path)


def test_portmap_is_chained_only_if_it_is_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(install, "OTHER_PLUGINS", ())
    without = json.loads(write_network(tmp_path / "a", tmp_path).read_text())
    (tmp_path / "portmap").touch()
    with_ports = json.loads(write_network(tmp_path / "b", tmp_path).read_text())
    assert [plugin["type"] for plugin in without["plugins"]] == ["weave-net"]
    assert with_ports["plugins"][1] == {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True}


@pytest.mark.parametrize(
    ("portmap", "newest"),
    [
        ("""echo '{"cniVersion": "1.0.0", "supportedVersions": ["0.3.1", "0.4.0", "1.0.0"]}'""", "1.0.0"),
        ("""echo '{"supportedVersions": ["0.3.1", "0.4.0", "1.0.0", "1.1.0", "1.2.0"]}'""", "1.1.0"),
        ("exit 1", "0.4.0"),
        ("echo '[]'", "0.4.0"),
        ("echo nothing", "0.4.0"),
    ],
)
def test_cni_versions_are_limited_to_those_that_portmap_supports(tmp_path: Path, portmap: str, newest: str) -> None:
    program = tmp_path / "portmap"
    program.write_text(f"#!/bin/sh\n[ $CNI_COMMAND = VERSION ] || exit 2\n{portmap}\n")
    program.chmod(0o755)
    conflist = json.loads(write_network(tmp_path / "networks", tmp_path).read_text())
    assert conflist["cniVersion"] == "0.4.0", "containerd 1.4 supports no later version"
    assert conflist["cniVersions"][-1] == newest


def test_install_and_remove_errors_name_the_file(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(InstallError, match=r"cannot write .*/file/weave-net: (Not a directory|File exists)"):
        install_plugin(tmp_path / "file")
    os.mkdir(tmp_path / "weave-net")
    with pytest.raises(InstallError, match=r"cannot remove .*weave-net"):
        remove_plugin(tmp_path)
