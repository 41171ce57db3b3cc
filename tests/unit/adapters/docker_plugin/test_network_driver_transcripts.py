"""Replays requests recorded from real Docker daemons against the plugin, and checks the responses and the cleanup."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from tests.unit.adapters.docker_plugin.playback import PluginHarness, transcript

MODES = [
    ("legacy-local", "local", "10.44.0.0/24"),
    ("legacy-cluster-store", "global", "10.50.0.0/24"),
    ("managed-swarm", "global", "10.44.0.0/24"),
]


async def replay(
    plugin: PluginHarness, exchanges: list[tuple[str, Any, Any]], pools: dict[str, str]
) -> list[tuple[str, Any, int, dict[str, Any]]]:
    results = []
    for path, body, recorded in exchanges:
        sent = dict(body) if isinstance(body, dict) else body
        if isinstance(sent, dict) and "PoolID" in sent:
            sent["PoolID"] = pools.get(sent["PoolID"], sent["PoolID"])
        if path == "/IpamDriver.RequestAddress":
            if sent["Address"] == "0.0.0.0":
                # The stub plugin that made the recording used this as the gateway address.
                sent["Address"] = sent["PoolID"].split("-")[1].partition("/")[0]
            plugin.agent.next_address = recorded["Address"]
        status, response = await plugin.call(path[1:], sent)
        if path == "/IpamDriver.RequestPool" and status == 200:
            pools[recorded["PoolID"]] = response["PoolID"]
            assert response["Pool"] == recorded["Pool"]
        results.append((path, sent, status, response))
    return results


@pytest.mark.parametrize(("name", "scope", "subnet"), MODES)
def test_requests_recorded_from_real_docker_daemons_are_handled(
    tmp_path: Path, name: str, scope: str, subnet: str
) -> None:
    async def scenario() -> None:
        # In a cluster, only one host receives the request for a pool.
        pools: dict[str, str] = {}
        for number, exchanges in enumerate(transcript(name)):
            async with PluginHarness(tmp_path / str(number), scope, subnet) as plugin:
                for path, sent, status, response in await replay(plugin, exchanges, pools):
                    wants_ipv6 = isinstance(sent, dict) and bool(sent.get("V6") or sent.get("IPv6Data"))
                    # The recording stub did not track pools per network, so it allocated one address twice.
                    may_fail = wants_ipv6 or "fd00:" in json.dumps(sent) or "already owned" in response.get("Error", "")
                    assert status == 200 or (may_fail and response["Err"] == response["Error"]), (path, sent, response)
                    assert not wants_ipv6 or status == 400, "IPv6 is rejected as unsupported"
                    if path == "/NetworkDriver.Join":
                        assert len(response["InterfaceName"]["SrcName"]) == 15
                        assert response["InterfaceName"]["DstPrefix"] == "ethwe"
                    if path == "/NetworkDriver.AllocateNetwork":
                        assert response["Options"] == sent["Options"], "else the user's options are lost"
                if name == "legacy-local":
                    # One container was still running when the recording ended; the sweep cleans up such endpoints.
                    assert [endpoint[:8] for endpoint in plugin.agent.interfaces] == ["74cdc172"]

    asyncio.run(scenario())


def test_network_options_survive_a_restart_or_are_fetched_from_docker(tmp_path: Path) -> None:
    async def scenario() -> None:
        options = {"com.docker.network.generic": {"works.weave.multicast": "true"}}
        join = {"NetworkID": "n1", "EndpointID": "e1"}
        async with PluginHarness(tmp_path) as plugin:
            assert (await plugin.call("NetworkDriver.CreateNetwork", {"NetworkID": "n1", "Options": options}))[0] == 200
            # Only a container's first endpoint gets the route to the DNS server.
            _, first = await plugin.call("NetworkDriver.Join", {**join, "EndpointID": "e0"})
            assert first["StaticRoutes"][-1] == {"Destination": "169.254.53.52/30", "RouteType": 1, "NextHop": ""}
        async with PluginHarness(tmp_path) as plugin:
            await plugin.call("NetworkDriver.Leave", {**join, "EndpointID": "e0"})
            await plugin.call("NetworkDriver.Join", {"NetworkID": "plain", "EndpointID": "e2"})
            _, response = await plugin.call("NetworkDriver.Join", join)
            assert response["StaticRoutes"] == [{"Destination": "224.0.0.0/4", "RouteType": 1, "NextHop": ""}]
            await plugin.call("NetworkDriver.DeleteNetwork", {"NetworkID": "n1"})
            assert (await plugin.call("NetworkDriver.Join", join))[1]["StaticRoutes"] == []
            plugin.options["n2"] = {"works.weave.multicast": ""}
            _, response = await plugin.call("NetworkDriver.Join", {**join, "NetworkID": "n2"})
            assert response["StaticRoutes"], "the options were fetched from Docker"

    asyncio.run(scenario())


def test_explicit_mac_is_kept_and_the_next_holder_of_an_address_gets_another(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            for number, mac in enumerate(("02:00:00:00:00:01", "", "")):
                interface = {"Address": "10.44.0.7/24", "AddressIPv6": "", "MacAddress": mac}
                body = {"NetworkID": "n1", "EndpointID": f"e{number}", "Interface": interface}
                _, response = await plugin.call("NetworkDriver.CreateEndpoint", body)
                attached = plugin.agent.interfaces[f"e{number}"][0]
                assert response["Interface"] == ({} if mac else {"MacAddress": attached})
            explicit, first, second = (attached[0] for attached in plugin.agent.interfaces.values())
            assert explicit == "02:00:00:00:00:01"
            assert first != second

    asyncio.run(scenario())


def test_node_discovery_connects_to_other_hosts_but_not_to_itself(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path, "global") as plugin:
            for address, is_own in (("10.99.0.1", True), ("10.99.0.2", False)):
                data = {"Address": address, "BindAddress": address, "Self": is_own}
                body = {"DiscoveryType": 1, "DiscoveryData": data}
                assert (await plugin.call("NetworkDriver.DiscoverNew", body))[0] == 200
            assert plugin.agent.peers == ["10.99.0.2"]

    asyncio.run(scenario())
