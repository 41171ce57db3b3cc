"""Tests the Docker IPAM driver: address pools, and allocating and releasing addresses through the agent."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from adapters.docker_plugin.ipam_driver import OFFERS_MAX
from tests.unit.adapters.docker_plugin.playback import Door

POOL = "weave-10.44.0.0/24-10.44.0.128/25"


def answers(tmp_path: Path, *questions: tuple[str, Any]) -> list[tuple[int, dict[str, Any]]]:
    async def play() -> list[tuple[int, dict[str, Any]]]:
        async with Door(tmp_path) as door:
            door.agent.next_address = "10.44.0.129/25"
            paths = [method if "." in method else f"IpamDriver.{method}" for method, _ in questions]
            return [await door.call(path, body) for path, (_, body) in zip(paths, questions, strict=True)]

    return asyncio.run(play())


@pytest.mark.parametrize(
    ("pool", "part", "found"),
    [
        ("", "", ("weave-10.44.0.0/24-10.44.0.0/24", "10.44.0.0/24")),
        ("10.45.0.0/16", "", ("weave-10.45.0.0/16-10.45.0.0/16", "10.45.0.0/16")),
        ("10.45.0.0/16", "10.45.3.0/24", ("weave-10.45.0.0/16-10.45.3.0/24", "10.45.0.0/16")),
    ],
)
def test_pool_id_encodes_the_subnet_and_the_ip_range(
    tmp_path: Path, pool: str, part: str, found: tuple[str, str]
) -> None:
    ((status, answer),) = answers(tmp_path, ("RequestPool", {"Pool": pool, "SubPool": part, "V6": False}))
    assert (status, answer["PoolID"], answer["Pool"]) == (200, *found)
    assert answer["Data"] == {"com.docker.network.gateway": found[1]}, "a gateway that no container can get"


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ({"Pool": "10.45.0.0/16", "SubPool": "10.46.0.0/24"}, "not part of"),
        ({"Pool": "", "SubPool": "10.46.0.0/24"}, "--subnet"),
        ({"Pool": "fd00::/64"}, "not an IPv4 subnet"),
        ({"Pool": "fd00::/64", "V6": True}, "does not support IPv6"),
        ({"Pool": ["x"]}, "not a string"),
        ({"Pool": "x" * 100_000}, "not an IPv4 subnet"),
    ],
)
def test_invalid_pool_request_is_rejected_with_a_short_error(tmp_path: Path, body: Any, text: str) -> None:
    ((status, answer),) = answers(tmp_path, ("RequestPool", body))
    assert status == 400
    assert text in answer["Error"]
    assert len(answer["Error"]) < 1000


def test_repeated_requests_for_the_default_pool_are_eventually_rejected(tmp_path: Path) -> None:
    ask: tuple[str, Any] = ("RequestPool", {"Pool": ""})
    *taken, refused, again = answers(tmp_path, *[ask] * (OFFERS_MAX + 2))
    assert all(status == 200 for status, _ in taken)
    assert "--subnet 10.44.0.0/24" in refused[1]["Error"]
    assert again[0] == 200
    for between in (("IpamDriver.ReleasePool", {}), ("NetworkDriver.CreateNetwork", {"NetworkID": "n1"})):
        found = answers(tmp_path, *[ask, between] * (OFFERS_MAX + 2))
        assert all(status == 200 for status, _ in found), "each is another network"


def test_address_has_the_subnet_mask_and_can_be_released_after_a_restart(tmp_path: Path) -> None:
    async def play() -> None:
        async with Door(tmp_path) as door:
            door.agent.next_address = "10.44.0.129/25"
            _, answer = await door.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": ""})
            assert answer["Address"] == "10.44.0.129/24"
            _, answer = await door.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            assert answer["Address"] == "10.44.0.7/24"
            agent = door.agent
        async with Door(tmp_path) as later:
            later.agent.addresses = agent.addresses
            for address in ("10.44.0.129", "10.44.0.7", "10.44.0.7", "10.44.0.0", "0.0.0.0"):
                body = {"PoolID": POOL, "Address": address}
                assert (await later.call("IpamDriver.ReleaseAddress", body))[0] == 200
            assert not later.agent.addresses

    asyncio.run(play())


def test_duplicate_or_out_of_subnet_address_request_is_rejected(tmp_path: Path) -> None:
    wanted = ("RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
    other = ("RequestAddress", {"PoolID": POOL, "Address": "10.45.0.7"})
    gateway = ("RequestAddress", {"PoolID": POOL, "Address": "10.44.0.0"})
    first, second, third, *same = answers(tmp_path, wanted, wanted, other, gateway, gateway)
    assert first[0] == 200
    assert "already owned" in second[1]["Error"]
    assert "not in the subnet" in third[1]["Error"]
    assert [answer["Address"] for _, answer in same] == ["10.44.0.0/24"] * 2, "it is nobody's"


def test_release_is_deferred_while_the_agent_is_down(tmp_path: Path) -> None:
    async def play() -> None:
        async with Door(tmp_path) as door:
            await door.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            door.agent.is_away = True
            status, answer = await door.call("IpamDriver.ReleaseAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            assert (status, "weave launch" in answer["Err"]) == (503, True)
            body = {"NetworkID": "n1", "EndpointID": "e1"}
            assert (await door.call("NetworkDriver.DeleteEndpoint", body))[0] == 503
            assert door.to_be_freed == ["10.44.0.7", "e1"]
            for method in ("Plugin.Activate", "IpamDriver.GetCapabilities", "NetworkDriver.Leave"):
                assert (await door.call(method, body))[0] == 200, "nothing of the agent is needed"

    asyncio.run(play())
