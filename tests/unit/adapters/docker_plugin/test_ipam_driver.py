"""Tests the Docker IPAM driver: address pools, and allocating and releasing addresses through the agent."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from adapters.docker_plugin.ipam_driver import OFFERS_MAX
from adapters.shared.agent_client import AgentError
from core.defaults import RESERVED_IDENT_PREFIX
from tests.unit.adapters.docker_plugin.playback import FakeAgent, PluginHarness

POOL = "weave-10.44.0.0/24-10.44.0.128/25"


def call_plugin(tmp_path: Path, *requests: tuple[str, Any]) -> list[tuple[int, dict[str, Any]]]:
    async def scenario() -> list[tuple[int, dict[str, Any]]]:
        async with PluginHarness(tmp_path) as plugin:
            plugin.agent.next_address = "10.44.0.129/25"
            paths = [method if "." in method else f"IpamDriver.{method}" for method, _ in requests]
            return [await plugin.call(path, body) for path, (_, body) in zip(paths, requests, strict=True)]

    return asyncio.run(scenario())


@pytest.mark.parametrize(
    ("pool", "sub_pool", "expected"),
    [
        ("", "", ("weave-10.44.0.0/24-10.44.0.0/24", "10.44.0.0/24")),
        ("10.45.0.0/16", "", ("weave-10.45.0.0/16-10.45.0.0/16", "10.45.0.0/16")),
        ("10.45.0.0/16", "10.45.3.0/24", ("weave-10.45.0.0/16-10.45.3.0/24", "10.45.0.0/16")),
    ],
)
def test_pool_id_encodes_the_subnet_and_the_ip_range(
    tmp_path: Path, pool: str, sub_pool: str, expected: tuple[str, str]
) -> None:
    ((status, response),) = call_plugin(tmp_path, ("RequestPool", {"Pool": pool, "SubPool": sub_pool, "V6": False}))
    assert (status, response["PoolID"], response["Pool"]) == (200, *expected)
    assert response["Data"] == {"com.docker.network.gateway": expected[1]}, "a gateway that no container can get"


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
    ((status, response),) = call_plugin(tmp_path, ("RequestPool", body))
    assert status == 400
    assert text in response["Error"]
    assert len(response["Error"]) < 1000


def test_repeated_requests_for_the_default_pool_are_eventually_rejected(tmp_path: Path) -> None:
    request: tuple[str, Any] = ("RequestPool", {"Pool": ""})
    *accepted, refused, again = call_plugin(tmp_path, *[request] * (OFFERS_MAX + 2))
    assert all(status == 200 for status, _ in accepted)
    assert "--subnet 10.44.0.0/24" in refused[1]["Error"]
    assert again[0] == 200
    for between in (("IpamDriver.ReleasePool", {}), ("NetworkDriver.CreateNetwork", {"NetworkID": "n1"})):
        responses = call_plugin(tmp_path, *[request, between] * (OFFERS_MAX + 2))
        assert all(status == 200 for status, _ in responses), "each request is for a different network"


def test_address_has_the_subnet_mask_and_can_be_released_after_a_restart(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            plugin.agent.next_address = "10.44.0.129/25"
            _, response = await plugin.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": ""})
            assert response["Address"] == "10.44.0.129/24"
            _, response = await plugin.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            assert response["Address"] == "10.44.0.7/24"
            agent = plugin.agent
        async with PluginHarness(tmp_path) as restarted:
            restarted.agent.addresses = agent.addresses
            for address in ("10.44.0.129", "10.44.0.7", "10.44.0.7", "10.44.0.0", "0.0.0.0"):
                body = {"PoolID": POOL, "Address": address}
                assert (await restarted.call("IpamDriver.ReleaseAddress", body))[0] == 200
            assert not restarted.agent.addresses

    asyncio.run(scenario())


def test_duplicate_or_out_of_subnet_address_request_is_rejected(tmp_path: Path) -> None:
    wanted = ("RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
    other = ("RequestAddress", {"PoolID": POOL, "Address": "10.45.0.7"})
    gateway = ("RequestAddress", {"PoolID": POOL, "Address": "10.44.0.0"})
    first, second, third, *same = call_plugin(tmp_path, wanted, wanted, other, gateway, gateway)
    assert first[0] == 200
    assert "already owned" in second[1]["Error"]
    assert "not in the subnet" in third[1]["Error"]
    assert [response["Address"] for _, response in same] == ["10.44.0.0/24"] * 2, "the gateway address is not allocated"


def test_release_is_deferred_while_the_agent_is_down(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            await plugin.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            plugin.agent.is_down = True
            status, response = await plugin.call("IpamDriver.ReleaseAddress", {"PoolID": POOL, "Address": "10.44.0.7"})
            assert (status, "weave launch" in response["Err"]) == (503, True)
            assert plugin.notes[-1] == "sweep"
            body = {"NetworkID": "n1", "EndpointID": "e1"}
            assert (await plugin.call("NetworkDriver.DeleteEndpoint", body))[0] == 503
            assert plugin.to_be_freed == ["10.44.0.7", "e1"]
            for method in ("Plugin.Activate", "IpamDriver.GetCapabilities", "NetworkDriver.Leave"):
                assert (await plugin.call(method, body))[0] == 200, "these methods do not need the agent"

    asyncio.run(scenario())


SUBNET = "10.44.0.0/24"
DESCRIPTION = {"IPAM": {"Config": [{"Subnet": SUBNET, "AuxiliaryAddresses": {"printer": "10.44.0.129"}}]}}


@pytest.mark.parametrize("end", ["our driver", "another driver", "failure"])
def test_addresses_are_reserved_only_while_their_network_is_created(tmp_path: Path, end: str) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:

            async def is_reserved(address: str) -> bool:
                await plugin.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": address})
                return plugin.agent.addresses[address][0].startswith(RESERVED_IDENT_PREFIX)

            await plugin.call("IpamDriver.RequestPool", {"Pool": SUBNET})
            await plugin.call(
                "NetworkDriver.CreateNetwork", {"NetworkID": "n0", "IPv4Data": [{"Pool": "10.45.0.0/24"}]}
            )
            assert await is_reserved("10.44.0.1")
            if end == "our driver":
                await plugin.call("NetworkDriver.CreateNetwork", {"NetworkID": "n1", "IPv4Data": [{"Pool": SUBNET}]})
            elif end == "another driver":
                plugin.networks.set_descriptions([DESCRIPTION])
            else:
                await plugin.call("IpamDriver.ReleasePool", {"PoolID": POOL})
            assert not await is_reserved("10.44.0.2")
            await plugin.call("IpamDriver.ReleaseAddress", {"PoolID": POOL, "Address": "10.44.0.1"})
            assert list(plugin.agent.addresses) == ["10.44.0.2"]

    asyncio.run(scenario())


@pytest.mark.parametrize(("statuses", "is_reserved"), [([400, 400], True), ([400, 400, 400], False), ([503], False)])
def test_only_a_refused_reservation_is_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, statuses: list[int], is_reserved: bool
) -> None:
    failures = list(statuses)

    async def claim(*_: object) -> None:
        if failures:
            raise AgentError(failures.pop(), "it is in use")

    monkeypatch.setattr("adapters.docker_plugin.ipam_driver.RESERVE_PAUSES_S", (0, 0))
    monkeypatch.setattr(FakeAgent, "claim", claim)
    gateway = {"PoolID": POOL, "Address": "10.44.0.1"}
    _, (status, _) = call_plugin(tmp_path, ("RequestPool", {"Pool": SUBNET}), ("RequestAddress", gateway))
    assert (status == 200, failures) == (is_reserved, [])


def test_reserved_address_that_another_host_has_released_is_kept_from_containers(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            free = iter(("10.44.0.129/25", "10.44.0.130/25"))

            async def allocate(holder: str, _subnet: str) -> tuple[str, ...]:
                await plugin.agent.claim(holder, cidr := next(free))
                return (cidr,)

            plugin.agent.allocate = allocate  # type: ignore[method-assign,assignment]
            plugin.networks.set_descriptions([DESCRIPTION])
            _, response = await plugin.call("IpamDriver.RequestAddress", {"PoolID": POOL, "Address": ""})
            assert response["Address"] == "10.44.0.130/24"
            await plugin.call("IpamDriver.ReleaseAddress", {"PoolID": POOL, "Address": "10.44.0.129"})
            assert list(plugin.agent.addresses) == ["10.44.0.130"]

    asyncio.run(scenario())
