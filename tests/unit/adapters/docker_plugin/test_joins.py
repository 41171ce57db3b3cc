"""Tests how the Docker plugin identifies the container of a new endpoint."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.docker_plugin import joins
from adapters.docker_plugin.joins import Joins
from adapters.docker_plugin.networks import Networks
from adapters.shared.agent_client import NotRunning
from adapters.shared.docker.networks import Join
from tests.unit.adapters.agent.loop_harness import run

CONTAINER, SANDBOX = "c" * 64, "/proc/self/ns/net"


class Host:
    """A daemon that is starting a container, and an agent, in one object."""

    def __init__(self, *, is_api_up: bool = True) -> None:
        self.details: Any = {"Name": "mine", "Containers": {"ep-e1": {"Name": "web", "EndpointID": "e1"}}}
        self.reported = asyncio.Queue[Join]()
        self.is_running = True
        self.joins = Joins(self, self, Networks(None, print), print, is_api_up=lambda: is_api_up)

    async def network(self, _: str) -> Any:
        return await asyncio.Future() if self.details == "hangs" else self.details

    async def identity(self, name: str) -> str:
        return CONTAINER if name == "web" else ""

    async def wait_for_dns(self) -> None:
        pass

    async def join(self, join: Join) -> None:
        if not self.is_running:
            raise NotRunning("down")
        self.reported.put_nowait(join)


def test_container_is_reported_before_join_returns() -> None:
    async def test() -> None:
        host = Host()
        await host.joins.join("n1", "e1", SANDBOX)
        assert host.reported.get_nowait() == Join("e1", "n1", "mine", True, SANDBOX, "/var/lib/docker", CONTAINER)

    run(test)


@pytest.mark.parametrize(
    ("saved", "is_internal"), [([], True), ([{"Id": "n1", "Internal": True}], True), ([{"Id": "n1"}], False)]
)
def test_without_the_api_a_network_is_internal_unless_it_was_saved_otherwise(
    tmp_path: Path, saved: list[Any], is_internal: bool
) -> None:
    async def test() -> None:
        Networks(tmp_path / "networks", print).set_descriptions(saved)
        host = Host()
        await Joins(host, host, Networks(tmp_path / "networks", print), print, is_api_up=lambda: False).join(
            "n1", "e1", ""
        )
        assert host.reported.get_nowait().is_internal == is_internal

    run(test)


@pytest.mark.parametrize("details", [None, {}, {"Containers": None}, "hangs", "down"])
def test_without_the_api_the_container_is_found_by_its_process(details: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        host = Host(is_api_up=details != "down")
        host.details = details
        await host.joins.join("n1", "e1", SANDBOX)
        assert host.reported.get_nowait().container == "", "the relay must be there before the container is known"
        processes.append(SimpleNamespace(id=CONTAINER))
        assert (await host.reported.get()).container == CONTAINER

    processes: list[SimpleNamespace] = []
    monkeypatch.setattr(joins, "container_in", lambda *_: next(iter(processes), None))
    monkeypatch.setattr(joins, "API_S", 0.01)
    run(test)


def test_process_that_exists_at_boot_is_reported_before_join_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise its first packets would escape its policies."""

    async def test() -> None:
        host = Host(is_api_up=False)
        await host.joins.join("n1", "e1", SANDBOX)
        assert host.reported.get_nowait().container == CONTAINER

    monkeypatch.setattr(joins, "container_in", lambda *_: SimpleNamespace(id=CONTAINER))
    run(test)


def test_search_ends_when_the_endpoint_is_deleted(tmp_path: Path) -> None:
    async def test() -> None:
        host, before = Host(is_api_up=False), asyncio.all_tasks()
        await host.joins.join("n1", "e1", str(tmp_path / "never"))
        (search,) = asyncio.all_tasks() - before
        host.joins.leave("e1")
        await asyncio.wait([search])
        assert search.cancelled()

    run(test)


def test_container_does_not_start_unless_the_agent_knows_it() -> None:
    async def test() -> None:
        host = Host()
        host.is_running = False
        with pytest.raises(NotRunning):
            await host.joins.join("n1", "e1", SANDBOX)

    run(test)
