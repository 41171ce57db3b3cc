"""Tests that the Docker plugin reconciles DNS names and addresses with Docker's state, even after missed events."""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from adapters.docker_plugin import event_watcher
from adapters.docker_plugin.event_watcher import YOUNG_S, in_use_on
from adapters.shared.docker.client import DockerEvent
from core.defaults import ENDPOINT
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.docker_plugin.watch_harness import WatchHarness


def test_sweep_frees_leaked_addresses_and_endpoints_after_a_grace_period(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        harness.use("used", "10.32.0.1")
        for address in ("10.32.0.1", "10.32.0.2", "10.32.0.8", "10.32.0.9"):
            await harness.agent.claim(f"docker-{address}", f"{address}/12")
        for endpoint in ("used", "lost"):
            await harness.agent.attach(ENDPOINT + endpoint, "", (), multicast=False)
        await harness.watch._sweep()
        assert len(harness.agent.addresses) == 4, "Docker may be about to use them"
        harness.agent.now_s += YOUNG_S
        await harness.watch._sweep()
        assert list(harness.agent.addresses) == ["10.32.0.1", "10.32.0.8", "10.32.0.9"]
        assert list(harness.agent.interfaces) == ["used"]

    asyncio.run(scenario())


def test_of_the_endpoints_that_docker_omits_only_those_back_on_the_host_are_removed_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_watcher, "inner_ifname", lambda holder, _: "lo" if "stopped" in holder else "moved-away")

    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        for endpoint in ("running", "stopped"):
            await harness.agent.attach(ENDPOINT + endpoint, "", (), multicast=False)
        await harness.watch._sweep()
        assert list(harness.agent.interfaces) == ["running"]

    asyncio.run(scenario())


def test_address_that_the_agent_allocates_after_a_request_timed_out_is_released(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_watcher, "SWEEP_AGAIN_S", 0.01)

    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        harness.watch.is_set_up.set()
        harness.watch.on_unanswered()
        await harness.watch.settle()
        await harness.agent.claim("docker-late", "10.32.0.3/12")
        harness.agent.now_s += YOUNG_S
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while harness.agent.addresses:
                await asyncio.sleep(0.01)

    asyncio.run(scenario())


def test_deferred_release_survives_a_restart_and_skips_the_grace_period(tmp_path: Path) -> None:
    async def scenario() -> None:
        first = WatchHarness(tmp_path)
        first.watch.free_later("10.32.0.2")
        first.watch.free_later("lost")
        restarted = WatchHarness(tmp_path)
        restarted.agent.now_s -= 1
        await restarted.agent.claim("docker-x", "10.32.0.2/12")
        await restarted.agent.attach(f"{ENDPOINT}lost", "", (), multicast=False)
        await restarted.watch._sweep()
        assert not restarted.agent.addresses
        assert not restarted.agent.interfaces
        assert not WatchHarness(tmp_path).networks.to_be_freed()

    asyncio.run(scenario())


def test_deferred_release_skips_an_address_that_was_reallocated(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        harness.watch.free_later("10.32.0.1")
        harness.agent.now_s += 1
        await harness.agent.claim("docker-new", "10.32.0.1/12")
        await harness.watch._sweep()
        assert harness.agent.addresses

    asyncio.run(scenario())


def test_deferred_release_skips_an_address_that_docker_still_uses(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        harness.use("used", "10.32.0.1")
        await harness.agent.claim("docker-x", "10.32.0.1/12")
        harness.watch.free_later("10.32.0.1")
        await harness.watch._sweep()
        assert harness.agent.addresses

    asyncio.run(scenario())


def test_removed_default_network_is_recreated_and_stopped_containers_reconnected(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness = WatchHarness(tmp_path)
        endpoint_settings = {"IPAMConfig": {"IPv4Address": "10.32.0.9"}, "Aliases": ["api", "0123"], "NetworkID": "old"}
        for container, network, is_running in (("01234", "weave", False), ("1", "weave", True), ("2", "other", False)):
            networks = {network: endpoint_settings}
            description = {"State": {"Running": is_running}, "NetworkSettings": {"Networks": networks}}
            harness.daemon.containers[container] = description
        for removed in ("mine", "weave"):
            assert not harness.daemon.all
            harness.watch.on_event(DockerEvent("network", "destroy", "0", {"name": removed}))
            await harness.watch.settle()
        assert list(harness.daemon.all) == ["weave"]
        assert harness.daemon.reconnected == {
            "01234": {"IPAMConfig": endpoint_settings["IPAMConfig"], "Aliases": ["api"]}
        }

    asyncio.run(scenario())


def test_incomplete_network_descriptions_mark_no_address_as_in_use() -> None:
    incomplete: list[Mapping[str, Any]] = [{}, {"IPAM": None, "Containers": None}, {"IPAM": {"Config": [{}]}}]
    assert in_use_on(incomplete) == ({}, {})


def test_default_network_of_an_earlier_range_is_removed_when_its_last_container_leaves(tmp_path: Path) -> None:
    async def scenario() -> None:
        harness, alarms = WatchHarness(tmp_path), list[str]()
        daemon = harness.daemon
        harness.watch.on_problems = lambda problems: alarms.append("".join(problem.text for problem in problems))
        await daemon.create_network("weave", "weavemesh", "10.99.0.0/16", {})
        network = daemon.all["weave"]
        network |= {"Id": "weave", "Name": "weave", "Containers": {"c": {"Name": "web"}}}

        async def after(action: str) -> None:
            harness.watch.on_event(DockerEvent("network", action, "weave", {}))
            await harness.watch.settle()

        await after("create")
        assert "stop its containers (web)" in alarms[-1]
        assert daemon.all
        network["Containers"] = {}
        await after("disconnect")
        assert not daemon.all
        await after("destroy")
        assert alarms[-1] == ""

    asyncio.run(scenario())
