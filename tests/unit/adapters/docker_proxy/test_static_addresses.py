"""Tests that the proxy tracks the static addresses of Docker's containers."""

import asyncio
from pathlib import Path

import pytest

from adapters.docker_proxy.static_addresses import StaticAddresses
from adapters.shared.docker.client import DockerEvent
from tests.unit.adapters.docker_proxy.fake_host import ID, ListingHost, watch_of


@pytest.mark.parametrize("damage", [b"", b"[1]", b'{"a": 1}', b'{"a": [1]}', b"\xff"])
def test_static_addresses_and_docker_downtime_are_reported_to_the_agent(tmp_path: Path, damage: bytes) -> None:
    async def test() -> None:
        host, path = ListingHost(), tmp_path / "named.json"
        path.write_bytes(damage)
        host.environment = ["WEAVE_CIDR=ip:10.32.7.7/12 net:10.33.0.0/16 nonsense fd00::7/64"]
        watch, named = watch_of(host, path), ["10.32.7.7", "fd00::7"]
        await watch.look()
        await watch.settle()
        assert host.seen == (named, True)
        watch.on_docker_down()
        await watch.settle()
        assert host.seen == (named, False)
        assert StaticAddresses(None, path, print).all() == named, "known at boot"  # type: ignore[arg-type]
        host.exists = False
        watch.on_event(DockerEvent("container", "destroy", ID, {}))
        await watch.settle()
        assert host.seen[0] == []

    asyncio.run(asyncio.wait_for(test(), 10))
