"""Tests the Docker plugin's HTTP server: malformed requests, limits, and atomic replacement of its socket."""

import asyncio
import json
import random
import subprocess
import sys
from pathlib import Path

import pytest

from adapters.docker_plugin import server
from adapters.docker_plugin.network_driver import NetworkDriver
from adapters.docker_plugin.request_fields import Body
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


def test_request_that_docker_repeats_without_its_body_names_the_restart(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            for name in METHODS[1:]:
                status, response = await plugin.send(docker_request(f"/{name}", b""))
                assert (status, "plugin has restarted" in response["Err"]) == (400, True), name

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


CHUNKED_HEAD = b"POST /NetworkDriver.Join HTTP/1.1\r\nHost: \r\nTransfer-Encoding: chunked\r\n\r\n"


def test_chunked_request_is_decoded_however_it_is_split(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def echo(_driver: NetworkDriver, body: Body) -> Body:
        return body

    monkeypatch.setattr(NetworkDriver, "join", echo)
    request = CHUNKED_HEAD + b'5;name=value\r\n{"Net\r\nD\r\nworkID": "n"}\r\n0\r\nChecksum: 1\r\n\r\n'

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            for piece_size in (1, 2, 7, len(request)):
                monkeypatch.setattr(server, "PIECE_SIZE", piece_size)
                assert await plugin.send(request) == (200, {"NetworkID": "n"})

    asyncio.run(scenario())


def test_malformed_or_oversized_chunks_and_other_http_methods_are_rejected(tmp_path: Path) -> None:
    chunk = b"400\r\n" + b" " * 1024 + b"\r\n"

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            assert (await plugin.send(CHUNKED_HEAD + b"two\r\n{}\r\n0\r\n\r\n"))[0] == 400
            assert (await plugin.send(CHUNKED_HEAD + chunk * (server.BODY_SIZE_MAX // 1024 + 1)))[0] == 413
            assert (await plugin.send(b"GET /Plugin.Activate HTTP/1.1\r\n\r\n"))[0] == 405

    asyncio.run(scenario())


def test_unexpected_error_of_a_driver_is_logged_and_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(_driver: NetworkDriver, _body: Body) -> Body:
        raise OSError("too many open files")

    monkeypatch.setattr(NetworkDriver, "join", fail)

    async def scenario() -> None:
        async with PluginHarness(tmp_path) as plugin:
            status, response = await plugin.call("NetworkDriver.Join", {})
            assert status == 500
            assert "too many open files" in response["Err"]
            assert "Traceback" in plugin.notes[-1]

    asyncio.run(scenario())


def test_request_in_progress_is_completed_after_a_handover(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    started, may_finish = asyncio.Event(), asyncio.Event()

    async def slow(_driver: NetworkDriver, _body: Body) -> Body:
        started.set()
        await may_finish.wait()
        return {}

    monkeypatch.setattr(NetworkDriver, "join", slow)

    async def scenario() -> None:
        plugin = PluginHarness(tmp_path)
        await plugin.start()
        call = asyncio.create_task(plugin.call("NetworkDriver.Join", {}))
        await started.wait()
        closing = asyncio.create_task(plugin.server.close(has_successor=True))
        await asyncio.wait((closing,), timeout=0.05)
        assert not closing.done()
        may_finish.set()
        assert await call == (200, {})
        await closing
        assert plugin.path.exists()

    asyncio.run(scenario())


def test_plugin_process_does_not_load_aiohttp() -> None:
    program = "import sys, adapters.docker_plugin.__main__; print(*sys.modules)"
    assert "aiohttp" not in subprocess.check_output((sys.executable, "-c", program), text=True).split()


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
