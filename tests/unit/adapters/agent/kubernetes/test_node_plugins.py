"""Tests that the CNI plugin is installed where the node's container runtime looks for it, or an alarm explains why not.

Temporary directories stand in for the node's file system and processes.
"""

import json
from pathlib import Path

import pytest

from adapters.agent.runtimes.cni import install
from tests.unit.adapters.agent.kubernetes.fake_node import CNI, CONFIG, alarm, write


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
