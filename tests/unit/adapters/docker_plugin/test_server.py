"""Tests the Docker plugin's HTTP server: malformed requests, limits, and atomic replacement of its socket."""

from __future__ import annotations

import asyncio
import json
import random
from pathlib import Path

import pytest

from adapters.docker_plugin import server
from tests.unit.adapters.docker_plugin.playback import PluginHarness, docker_request

BODIES = [
    b"",
    b"{",
    b"null",
    b"[]",
    b"3",
    b'"x"',
    b"\xff\xfe",
    b"[" * 100_000,
    b'{"NetworkID": 5}',
    b'{"NetworkID": "../../x", "EndpointID": "a/b"}',
    b'{"NetworkID": "n", "EndpointID": "e", "Interface": []}',
    b'{"NetworkID": "n", "EndpointID": "e", "Interface": {"Address": "x", "MacAddress": 7}}',
    b'{"NetworkID": "n", "EndpointID": "e", "Interface": {"Address": "10.44.0.1/99"}}',
    b'{"NetworkID": "n", "Options": {"com.docker.network.generic": {"works.weave.multicast": []}}}',
    b'{"NetworkID": "n", "Options": {"com.docker.network.generic": 1}}',
    b'{"NetworkID": "n", "IPv4Data": 1}',
    b'{"NetworkID": "n", "IPv4Data": [1, {"AddressSpace": {}}]}',
    b'{"PoolID": "weave--", "Address": "10.0.0.1"}',
    b'{"PoolID": "weave-10.0.0.0/8-x-y", "Address": "10.0.0.1"}',
    b'{"PoolID": "weave-10.0.0.0/8-10.0.0.0/8", "Address": "1.2.3"}',
    b'{"DiscoveryType": 1, "DiscoveryData": {"Address": 5}}',
    b'{"DiscoveryType": {}, "DiscoveryData": 5}',
]


def test_malformed_request_body_never_causes_a_server_error(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            plugin.agent.next_address = "10.44.0.9/24"
            for name in METHODS:
                for body in BODIES:
                    status, response = await plugin.send(docker_request(f"/{name}", body))
                    assert status in (200, 400), (name, body, response)
                    assert isinstance(response, dict)
                    assert status == 200 or response["Err"]

    asyncio.run(scenario())


METHODS = [
    "Plugin.Activate",
    "NetworkDriver.CreateNetwork",
    "NetworkDriver.AllocateNetwork",
    "NetworkDriver.CreateEndpoint",
    "NetworkDriver.DeleteEndpoint",
    "NetworkDriver.Join",
    "NetworkDriver.DiscoverNew",
    "IpamDriver.RequestPool",
    "IpamDriver.RequestAddress",
    "IpamDriver.ReleaseAddress",
]


def test_server_survives_randomly_corrupted_requests(tmp_path: Path) -> None:
    rng = random.Random(1)

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            request = docker_request("/NetworkDriver.Join", b'{"NetworkID": "n", "EndpointID": "e"}')
            for _ in range(200):
                raw = bytearray(request)
                for _ in range(rng.randrange(1, 8)):
                    raw[rng.randrange(len(raw))] = rng.randrange(256)
                # The server would wait for the rest of an incomplete request, so send EOF right away.
                reader, writer = await asyncio.open_unix_connection(str(plugin.path))
                writer.write(bytes(raw))
                writer.write_eof()
                await reader.read()
                writer.close()
            assert (await plugin.send(request))[0] == 200

    asyncio.run(scenario())


def test_oversized_body_and_unknown_or_oversized_path_are_rejected(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            status, response = await plugin.call("NetworkDriver.Join", {"NetworkID": "n" * server.BODY_SIZE_MAX})
            assert (status, "bytes" in response["Err"]) == (413, True)
            assert (await plugin.call("Nobody.Knows"))[0] == 404
            assert b" 400 " in (await plugin.raw(b"POST /" + b"x" * 100_000 + b" HTTP/1.1\r\n\r\n"))[:20]

    asyncio.run(scenario())


def test_idle_clients_and_clients_over_the_connection_limit_are_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    monkeypatch.setattr(server, "HEAD_S", 0.2)
    monkeypatch.setattr(server, "READ_S", 0.2)

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            idle = [await asyncio.open_unix_connection(str(plugin.path)) for _ in range(2)]
            assert await plugin.raw(docker_request("/Plugin.Activate", b"")) == b""
            for reader, writer in idle:
                assert await reader.read() == b""
                writer.close()
            assert (await plugin.call("Plugin.Activate"))[0] == 200
            short = docker_request("/NetworkDriver.Join", b"{}" + b" " * 100)[:-50]
            assert b" 408 " in (await plugin.raw(short))[:20]

    asyncio.run(scenario())


def test_new_server_takes_over_the_socket_and_the_old_one_does_not_unlink_it(tmp_path: Path) -> None:
    async def scenario() -> None:
        old, new = PluginHarness(tmp_path), PluginHarness(tmp_path)
        await old.start()
        await new.start()
        await old.server.close()
        assert (await new.call("Plugin.Activate")) == (200, {"Implements": ["NetworkDriver", "IpamDriver"]})
        assert [path.name for path in new.path.parent.iterdir()] == ["weave.sock"]
        await new.server.close()
        assert not list(new.path.parent.iterdir())

    asyncio.run(scenario())


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"multicast": 1, "owed": 2}', "\0", json.dumps({"multicast": {}})])
def test_corrupt_state_file_is_logged_and_replaced(tmp_path: Path, text: str) -> None:
    (tmp_path / "state.json").write_text(text)
    plugin = PluginHarness(tmp_path)
    assert "cannot read" in plugin.notes[0]
    plugin.networks.add("n", multicast=True)
    assert PluginHarness(tmp_path).networks.multicast("n") is True
