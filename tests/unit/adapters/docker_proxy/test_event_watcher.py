"""Tests that the proxy's event watcher coalesces events, retries, and catches up on those it has missed."""

import asyncio

import pytest

from adapters.docker_proxy import event_watcher as watch_module
from adapters.shared.docker import events as events_module
from adapters.shared.docker.client import DockerEvent
from tests.unit.adapters.docker_proxy.fake_host import ID, ListingHost, watch_of


def test_burst_of_events_for_one_container_is_coalesced() -> None:
    async def test() -> None:
        host = ListingHost()
        watch = watch_of(host)
        for _ in range(100):
            watch.on_event(DockerEvent("container", "die", ID, {}))
        await watch.settle()
        assert host.calls == ["gone"]
        watch.on_event(DockerEvent("container", "die", ID, {}))
        await asyncio.sleep(0)
        watch.on_event(DockerEvent("container", "die", ID, {}))
        await watch.settle()
        assert host.calls == ["gone"] * 3, "an event during a check triggers another check"

    asyncio.run(asyncio.wait_for(test(), 10))


def test_failed_container_inspect_request_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(events_module, "RETRY_FIRST_S", 0.001)

    async def test() -> None:
        host = ListingHost()
        host.pid, host.inspect_failures = 7, 3
        watch = watch_of(host)
        watch.on_event(DockerEvent("container", "start", ID, {}))
        await watch.settle()
        assert host.on_network == {ID: "/proc/7/ns/net"}
        assert host.inspect_failures == 0

    asyncio.run(asyncio.wait_for(test(), 10))


def test_container_of_another_runtime_is_not_detached(monkeypatch: pytest.MonkeyPatch) -> None:
    groups = [f"0::/kubepods/cri-containerd-{ID}.scope"]
    monkeypatch.setattr(watch_module, "control_groups", lambda: groups)

    async def test() -> None:
        host = ListingHost()
        host.on_network[ID], host.exists = "/run/netns/cni-1", False
        watch = watch_of(host)
        await watch.look()
        await watch.settle()
        assert host.calls == []
        groups.clear()
        await watch.look()
        await watch.settle()
        assert host.calls == ["removed"]

    asyncio.run(asyncio.wait_for(test(), 10))


def test_resync_catches_up_on_missed_start_and_die_events() -> None:
    async def test() -> None:
        host = ListingHost()
        host.pid = 7
        watch = watch_of(host)
        for pid, expected in ((7, {ID: "/proc/7/ns/net"}), (0, {}), (9, {ID: "/proc/9/ns/net"})):
            host.pid = pid
            await watch.look()
            await watch.settle()
            assert host.on_network == expected

    asyncio.run(asyncio.wait_for(test(), 10))
