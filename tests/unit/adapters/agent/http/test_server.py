"""Tests the agent's HTTP server: its listeners and their access control."""

import asyncio
import socket
import stat
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest

from adapters.agent.http.listener import ControlError
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_http_addr_unix_socket_serves_the_full_api_with_mode_0600(tmp_path: Path) -> None:
    second = tmp_path / "second.sock"

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        assert stat.S_IMODE(second.stat().st_mode) == 0o600
        for socket_path in (str(second), str(tmp_path / "control.sock")):
            assert await get(socket_path, "GET /ring") == (200, "done")
            assert await get(socket_path, "POST /attach-bridge?bridge=br0") == (400, "br0 is no bridge\n")

    assert len(with_server(tmp_path, (f"--http-addr={second}",), scenario)) == 2
    assert not second.exists()


def test_regular_file_at_the_socket_path_is_not_overwritten(tmp_path: Path) -> None:
    regular_file = tmp_path / "precious"
    regular_file.write_text("thesis")

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        raise AssertionError("the server must not start")

    with pytest.raises(ControlError, match=r"precious: .*; see --http-addr"):
        with_server(tmp_path, (f"--http-addr={regular_file}",), scenario)
    assert regular_file.read_text() == "thesis"


def test_stale_control_socket_is_replaced(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(tmp_path / "control.sock"))

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        assert (await get(str(tmp_path / "control.sock"), "GET /domain")) == (200, "weave.local.")

    with_server(tmp_path, (), scenario)


@pytest.mark.parametrize("option", ["--http-addr", "--status-addr", "--metrics-addr"])
def test_loopback_listeners_reject_unknown_host_headers_against_dns_rebinding(tmp_path: Path, option: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        address = f"127.0.0.1:{sock.getsockname()[1]}"

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        async with aiohttp.ClientSession() as session:
            for host, status in ((address, 200), ("localhost", 200), ("astray.example.com", 403)):
                async with session.get(f"http://{address}/metrics", headers={"Host": host}) as response:
                    assert response.status == status, host

    with_server(tmp_path, (f"{option}={address}",), scenario)


@pytest.mark.parametrize("option", ["--http-addr", "--status-addr"])
def test_wildcard_listener_accepts_any_host_header_only_for_metrics_and_readyz(tmp_path: Path, option: str) -> None:
    with socket.create_server(("", 0)) as sock:
        port = sock.getsockname()[1]

    async def status(path: str, host: str) -> int:
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}{path}", headers={"Host": host}) as response:
            return response.status

    async def scenario(backend: FakeBackend, _get: Get) -> None:
        await backend.all_have_started()
        for host in ("192.0.2.7", socket.gethostname(), f"weave.example.org:{port}"):
            assert await status("/status", host) == 200, host
        for path, expected in (
            ("/status", 403),
            ("/report", 403),
            ("/healthz", 403),
            ("/metrics", 200),
            ("/readyz", 200),
        ):
            assert await status(path, "astray.example.com") == expected, path

    with_server(tmp_path, (f"{option}=0.0.0.0:{port}", "--http-names=other,Weave.example.org"), scenario)


def test_report_has_docker_driver_names_only_if_the_plugin_is_enabled(tmp_path: Path) -> None:
    outputs = list[str]()

    async def scenario(_backend: FakeBackend, get: Get) -> None:
        template = quote("{{with .Plugin}}{{.DriverName}} {{.MeshDriverName}}{{else}}none{{end}}")
        outputs.append((await get(f"{tmp_path}/control.sock", f"GET /report?format={template}"))[1])

    with_server(tmp_path, ("--plugin=false",), scenario)
    with_server(tmp_path, ("--plugin=true",), scenario)
    assert outputs == ["none", "weave weavemesh"]


def test_head_returns_no_body_even_for_large_and_endless_responses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("adapters.agent.http.listener.LARGE_SIZE", 500)
    with socket.create_server(("127.0.0.1", 0)) as sock:
        port = sock.getsockname()[1]

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for path in ("/report", "/picture/live", "/", "/hosts"):
            writer.write(f"HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 OK"), path
        writer.close()

    with_server(tmp_path, (f"--http-addr=127.0.0.1:{port}",), scenario)


def test_hint_for_a_root_only_route_keeps_the_query(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        address = f"127.0.0.1:{sock.getsockname()[1]}"

    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        async with aiohttp.request("GET", f"http://{address}/why?a=b&c=d") as response:
            assert (await response.text()).endswith(" -X GET 'http://weave/why?a=b&c=d'\n")

    with_server(tmp_path, (f"--http-addr={address}",), scenario)
