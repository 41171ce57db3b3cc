"""Tests that a refused container gets back the network that Docker 29 takes from it."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.runtimes.docker.container_control import ContainerControl
from adapters.agent.runtimes.docker.lost_networks import LostNetworks
from adapters.shared.docker.client import DockerError
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.networks import Join
from core.effects import StartContainer
from tests.unit.adapters.agent.loop_harness import run

ID = "c" * 64
JOIN = Join("e1", "n1", "shop_default", True, "/run/sandbox", "/var/lib/docker", ID)
WANTED = {"Aliases": ["db", "postgres"], "IPAMConfig": {"IPv4Address": "10.40.1.9"}, "GwPriority": 2}
STORED = WANTED | {"NetworkID": "n1", "MacAddress": "generated", "DesiredMacAddress": "02:00:00:00:00:09"}
RESTORED = WANTED | {"MacAddress": "02:00:00:00:00:09"}


class Docker29:
    """A daemon with one stopped container."""

    def __init__(self) -> None:
        self.networks, self.has_network = {"shop_default": STORED, "other": {}}, True
        self.error: DockerError | None = None
        self.started_on: list[str] = []

    @property
    def stored(self) -> DockerContainer:
        return parse_container({"Id": ID, "NetworkSettings": {"Networks": self.networks}})

    def refuse(self, lost: LostNetworks) -> None:
        lost.refused(JOIN, self.stored)
        del self.networks["shop_default"]

    async def container(self, _name: str) -> DockerContainer:
        return self.stored

    async def network(self, name: str) -> dict[str, str] | None:
        return {"Id": name, "Name": "shop_default"} if self.has_network else None

    async def connect(self, _container: str, network: str, settings: dict) -> None:
        if self.error:
            raise self.error
        self.networks[network] = settings

    async def start(self, _container: str) -> None:
        self.started_on = sorted(self.networks)


def test_the_next_agent_restores_the_settings_before_it_starts_the_container(tmp_path: Path) -> None:
    docker, file, jobs = Docker29(), tmp_path / "file", []
    docker.refuse(LostNetworks(docker, file, print))
    control = ContainerControl(docker, None, LostNetworks(docker, file, print), lambda *job: jobs.append(job), print)
    control.start(StartContainer(ID))
    ((work, container),) = jobs
    run(lambda: work(container))
    assert (docker.started_on, docker.networks["shop_default"]) == (["other", "shop_default"], RESTORED)
    assert not file.exists()


@pytest.mark.parametrize("end", ["allowed", "removed", "network removed", "reconnected", "rejected"])
def test_a_later_disconnect_is_the_users(tmp_path: Path, end: str) -> None:
    docker = Docker29()
    lost = LostNetworks(docker, tmp_path / "file", print)
    docker.refuse(lost)
    docker.has_network = end != "network removed"
    docker.error = DockerError(400, "invalid") if end == "rejected" else None
    if end == "allowed":
        lost.joined(JOIN)
    elif end == "removed":
        lost.keep_only(())
    else:
        run(lambda: lost.reconnect(ID))
    assert ID not in lost


@pytest.mark.parametrize("is_stopping", [True, False])
def test_a_container_that_is_being_stopped_is_not_reconnected(tmp_path: Path, is_stopping: bool) -> None:
    docker, guard, jobs = Docker29(), SimpleNamespace(is_stopping=lambda _container: is_stopping), []
    lost = LostNetworks(docker, tmp_path / "file", print)
    docker.refuse(lost)
    ContainerControl(docker, guard, lost, lambda *job: jobs.append(job), print).reconnect(ID)
    assert bool(jobs) != is_stopping


def test_a_daemon_that_does_not_respond_is_asked_again(tmp_path: Path) -> None:
    docker = Docker29()
    lost = LostNetworks(docker, tmp_path / "file", print)
    docker.refuse(lost)
    docker.error = DockerError(0, "timeout")
    with pytest.raises(DockerError):
        run(lambda: lost.reconnect(ID))
    assert ID in lost


@pytest.mark.parametrize("text", ["{", "[]", '{"c": {"n": 1}}'])
def test_a_damaged_file_is_reported(tmp_path: Path, text: str) -> None:
    (tmp_path / "file").write_text(text)
    lines = []
    assert "c" not in LostNetworks(Docker29(), tmp_path / "file", lambda _level, line: lines.append(line))
    assert "cannot read" in lines[0]
