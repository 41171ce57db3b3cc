"""Tests installing and removing the netavark plugin and its Podman network."""

import json
from pathlib import Path

import pytest

from adapters.agent.runtimes.cni.install import InstallError
from adapters.agent.runtimes.netavark.install import install, remove


def test_plugin_and_network_are_installed_and_removed(tmp_path: Path) -> None:
    plugins, networks = tmp_path / "plugins", tmp_path / "networks"
    plugin, network = install(plugins, networks, "")
    assert plugin.stat().st_mode & 0o111
    config = json.loads(network.read_text())
    assert (config["name"], config["driver"]) == (network.stem, plugin.name) == ("weave", "weave-net")
    assert len(config["id"]) == len(bytes.fromhex(config["id"])) * 2 == 64, (
        "Podman skips networks with other ID formats"
    )
    remove(plugins, networks)
    remove(plugins, networks)
    assert not any((*plugins.iterdir(), *networks.iterdir()))


def test_reinstall_keeps_a_network_that_the_user_has_edited(tmp_path: Path) -> None:
    _, network = install(tmp_path / "plugins", tmp_path, "/run/other")
    assert json.loads(network.read_text())["options"] == {"weaveRuntimeDir": "/run/other"}
    changed = json.dumps(json.loads(network.read_text()) | {"internal": True})
    network.write_text(changed)
    install(tmp_path / "plugins", tmp_path, "")
    assert network.read_text() == changed


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"driver": "bridge"}', "already has a network weave with the driver bridge"),
        ("{", "is not a valid Podman network"),
    ],
)
def test_install_does_not_overwrite_a_foreign_or_invalid_network(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "weave.json").write_text(text)
    with pytest.raises(InstallError, match=message):
        install(tmp_path / "plugins", tmp_path, "")
    assert (tmp_path / "weave.json").read_text() == text
    assert not (tmp_path / "plugins").exists()
    if message.startswith("already has"):
        remove(tmp_path / "plugins", tmp_path)
        assert (tmp_path / "weave.json").read_text() == text


def test_install_error_names_the_file_and_the_cause(tmp_path: Path) -> None:
    (tmp_path / "weave.json").mkdir()
    with pytest.raises(InstallError, match=r"cannot read .*weave\.json: Is a directory"):
        install(tmp_path / "plugins", tmp_path, "")
