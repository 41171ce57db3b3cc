"""Replays requests recorded from real Docker daemons against the plugin, and checks the responses and the cleanup."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from tests.unit.adapters.docker_plugin.playback import Door, transcript

MODES = [
    ("legacy-local", "local", "10.44.0.0/24"),
    ("legacy-cluster-store", "global", "10.50.0.0/24"),
    ("managed-swarm", "global", "10.44.0.0/24"),
]


async def replay(
    door: Door, exchanges: list[tuple[str, Any, Any]], pools: dict[str, str]
) -> list[tuple[str, Any, int, dict[str, Any]]]:
    found = []
    for path, body, recorded in exchanges:
        sent = dict(body) if isinstance(body, dict) else body
        if isinstance(sent, dict) and "PoolID" in sent:
            sent["PoolID"] = pools.get(sent["PoolID"], sent["PoolID"])
        if path == "/IpamDriver.RequestAddress":
            if sent["Address"] == "0.0.0.0":
                # The stub plugin that made the recording used this as the gateway address.
                sent["Address"] = sent["PoolID"].split("-")[1].partition("/")[0]
            door.agent.next_address = recorded["Address"]
        status, answer = await door.call(path[1:], sent)
        if path == "/IpamDriver.RequestPool" and status == 200:
            pools[recorded["PoolID"]] = answer["PoolID"]
            assert answer["Pool"] == recorded["Pool"]
        found.append((path, sent, status, answer))
    return found


@pytest.mark.parametrize(("name", "scope", "subnet"), MODES)
def test_requests_recorded_from_real_docker_daemons_are_handled(
    tmp_path: Path, name: str, scope: str, subnet: str
) -> None:
    async def play() -> None:
        # In a cluster, only one host receives the request for a pool.
        pools: dict[str, str] = {}
        for number, exchanges in enumerate(transcript(name)):
            async with Door(tmp_path / str(number), scope, subnet) as door:
                for path, sent, status, answer in await replay(door, exchanges, pools):
                    wants_ipv6 = isinstance(sent, dict) and bool(sent.get("V6") or sent.get("IPv6Data"))
                    # The recording stub did not track pools per network, so it allocated one address twice.
                    is_odd = wants_ipv6 or "fd00:" in json.dumps(sent) or "already owned" in answer.get("Error", "")
                    assert status == 200 or (is_odd and answer["Err"] == answer["Error"]), (path, sent, answer)
                    assert not wants_ipv6 or status == 400, "there is none, and that is said"
                    if path == "/NetworkDriver.Join":
                        assert len(answer["InterfaceName"]["SrcName"]) == 15
                        assert answer["InterfaceName"]["DstPrefix"] == "ethwe"
                    if path == "/NetworkDriver.AllocateNetwork":
                        assert answer["Options"] == sent["Options"], "else the user's options are lost"
                if name == "legacy-local":
                    # One container was still running when the recording ended; the sweep cleans up such endpoints.
                    assert [endpoint[:8] for endpoint in door.agent.interfaces] == ["74cdc172"]

    asyncio.run(play())


def test_network_options_survive_a_restart_or_are_fetched_from_docker(tmp_path: Path) -> None:
    async def play() -> None:
        options = {"com.docker.network.generic": {"works.weave.multicast": "true"}}
        join = {"NetworkID": "n1", "EndpointID": "e1"}
        async with Door(tmp_path) as door:
            assert (await door.call("NetworkDriver.CreateNetwork", {"NetworkID": "n1", "Options": options}))[0] == 200
            # Only a container's first endpoint gets the route to the DNS server.
            _, first = await door.call("NetworkDriver.Join", {**join, "EndpointID": "e0"})
            assert first["StaticRoutes"][-1] == {"Destination": "169.254.53.52/30", "RouteType": 1, "NextHop": ""}
        async with Door(tmp_path) as door:
            _, answer = await door.call("NetworkDriver.Join", join)
            assert answer["StaticRoutes"] == [{"Destination": "224.0.0.0/4", "RouteType": 1, "NextHop": ""}]
            await door.call("NetworkDriver.DeleteNetwork", {"NetworkID": "n1"})
            assert (await door.call("NetworkDriver.Join", join))[1]["StaticRoutes"] == []
            door.options["n2"] = {"works.weave.multicast": ""}
            _, answer = await door.call("NetworkDriver.Join", {**join, "NetworkID": "n2"})
            assert answer["StaticRoutes"], "Docker was asked"

    asyncio.run(play())


def test_explicit_mac_is_kept_and_the_default_mac_is_derived_from_the_ip(tmp_path: Path) -> None:
    async def play() -> None:
        async with Door(tmp_path) as door:
            for number, mac in enumerate(("02:00:00:00:00:01", "", "")):
                interface = {"Address": "10.44.0.7/24", "AddressIPv6": "", "MacAddress": mac}
                body = {"NetworkID": "n1", "EndpointID": f"e{number}", "Interface": interface}
                _, answer = await door.call("NetworkDriver.CreateEndpoint", body)
                assert answer["Interface"] == ({} if mac else {"MacAddress": "02:57:0a:2c:00:07"})
            assert [found[0] for found in door.agent.interfaces.values()] == [
                "02:00:00:00:00:01",
                "02:57:0a:2c:00:07",
                "02:57:0a:2c:00:07",
            ]

    asyncio.run(play())


def test_node_discovery_connects_to_other_hosts_but_not_to_itself(tmp_path: Path) -> None:
    async def play() -> None:
        async with Door(tmp_path, "global") as door:
            for address, is_own in (("10.99.0.1", True), ("10.99.0.2", False)):
                data = {"Address": address, "BindAddress": address, "Self": is_own}
                body = {"DiscoveryType": 1, "DiscoveryData": data}
                assert (await door.call("NetworkDriver.DiscoverNew", body))[0] == 200
            assert door.agent.peers == ["10.99.0.2"]

    asyncio.run(play())
