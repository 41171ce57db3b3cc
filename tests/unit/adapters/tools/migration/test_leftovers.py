"""Tests what `weave import --clean` removes, and when it refuses."""

from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import last_settings
from adapters.shared.weave_net import firewall
from adapters.tools.migration import leftovers, state
from adapters.tools.migration.state import Phase, State
from tests.unit.adapters.command.fake_servers import FakeHost
from tests.unit.adapters.tools.migration.old_router import REPORT_TEXT, add_router


@pytest.fixture
def host(fake_host: FakeHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    """A migrated host without iptables rules. Its CNI directory is `tmp_path`."""
    monkeypatch.setattr(firewall, "saved_rules", dict)
    monkeypatch.setattr(leftovers, "CNI_DIRECTORY", tmp_path)
    for name in ("weave-plugin-2.8.1", "weave-net", "portmap"):
        (tmp_path / name).touch()
    (tmp_path / "weave-ipam").symlink_to("weave-plugin-2.8.1")
    State(Phase.MIGRATED, REPORT_TEXT).save()
    agent_process.write_options(fake_host.runtime, ["--name=::1", "--docker-api="])
    fake_host.agent.responses["GET /migration"] = {"Gateway": "", "Unclaimed": []}
    fake_host.docker.responses["GET /info"] = {"DockerRootDir": str(tmp_path)}
    fake_host.docker.responses["GET /containers/json"] = [
        {"Id": "db", "Names": ["/weavedb"], "Labels": {"weavevolumes": ""}},
        {"Id": "web", "Names": ["/web"], "Labels": None},
    ]
    return fake_host


def test_only_the_containers_and_plugins_of_weave_net_are_removed(host: FakeHost, tmp_path: Path) -> None:
    leftovers.clean(is_dry=False)
    assert host.docker.changes == ["DELETE /containers/db?force=1&v=1"]
    assert sorted(path.name for path in tmp_path.iterdir()) == ["portmap", "weave-net"]
    assert state.load() is None


@pytest.mark.parametrize("kind", ["bind", "volume"])
def test_containers_of_the_old_proxy_restart_with_our_shim(host: FakeHost, tmp_path: Path, kind: str) -> None:
    """Weave Net 2.8.1 mounts its shim by path, and the maintained fork by the volume's name."""
    source, shim = tmp_path / "volumes/v1/_data", last_settings().data / "shim/wait"
    for directory, content in ((source, "theirs"), (shim, "ours")):
        directory.mkdir(parents=True)
        (directory / "w").write_text(content)
    mount = {"Type": kind, "Source": str(source), "Destination": "/w"}
    host.docker.responses["GET /containers/web/json"] = {"Id": "web", "Path": "/w/w", "Mounts": [mount]}
    host.docker.responses["GET /volumes"] = {"Volumes": []}
    for _ in range(2):
        leftovers.clean(is_dry=False)
        assert (source / "w").samefile(shim / "w")
    # Docker loads only real directories as volumes.
    assert source.parent.is_symlink() == (kind == "bind")


def test_dry_run_removes_nothing(host: FakeHost, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    leftovers.clean(is_dry=True)
    assert capsys.readouterr().err.count("Would remove") == 3
    assert (host.docker.changes, len(list(tmp_path.iterdir()))) == ([], 4)
    assert state.load() is not None


def test_nothing_is_removed_before_the_migration_is_finished(host: FakeHost) -> None:
    host.agent.responses["GET /migration"] = {"Gateway": "host1", "Unclaimed": []}
    with pytest.raises(Failure, match="run 'weave import --finish' on host1"):
        leftovers.clean(is_dry=False)
    add_router(host, is_running=True)
    with pytest.raises(Failure, match="Weave Net is running"):
        leftovers.clean(is_dry=False)
    assert host.docker.changes == []
