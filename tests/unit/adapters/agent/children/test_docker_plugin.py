"""Tests that the Docker plugin process outlives its agent, is adopted or replaced by the next one, and cleans up."""

import asyncio
import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.children import hang_detection
from adapters.agent.children.docker_plugin import DockerPlugin
from adapters.agent.children.handover import ROOT, find_processes, stop_processes
from adapters.agent.part import StartError
from adapters.shared.agent_process import is_alive
from adapters.shared.docker.plugin_listener import open_listener
from adapters.shared.options.docker_plugin import DriverSocket, PluginOptions
from core.log_level import LogLevel
from tests.support.timeouts import UNIT_TIMEOUT_S


def options(directory: Path) -> PluginOptions:
    return PluginOptions(
        drivers=(
            DriverSocket("weave", "global", f"{directory}/p/w.sock"),
            DriverSocket("weavemesh", "local", f"{directory}/p/m.sock"),
        ),
        docker="",
        agent=f"{directory}/control.sock",
        state=f"{directory}/state.json",
        subnet="10.32.0.0/12",
    )


def test_plugin_outlives_the_agent_and_is_adopted_or_replaced_by_the_next(tmp_path: Path) -> None:
    log: list[str] = []

    def write_log(level: LogLevel, text: str) -> None:
        log.append(text)

    async def scenario() -> None:
        first = DockerPlugin(options(tmp_path), tmp_path, write_log)
        await first.start()
        # Docker may send requests immediately, because the sockets exist before the process starts.
        assert b'"NetworkDriver"]' in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        await first.ready()
        await first.close(is_final=False)
        (pid,) = await asyncio.to_thread(pids, tmp_path)
        assert b"IpamDriver" in await asyncio.to_thread(activate, tmp_path / "p" / "m.sock")
        second = DockerPlugin(options(tmp_path), tmp_path, write_log)
        await second.start()
        await second.ready()
        assert await asyncio.to_thread(pids, tmp_path) == [pid]
        await second.close(is_final=False)
        third = DockerPlugin(replace(options(tmp_path), multicast=True), tmp_path, write_log)
        await third.start()
        await third.ready()
        await wait_for_exit(pid)
        assert b"200" in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        await third.close(is_final=True)
        assert not list((tmp_path / "p").iterdir())
        assert not await asyncio.to_thread(pids, tmp_path)
        assert not log

    asyncio.run(scenario())


def test_crashed_plugin_is_restarted_without_failing_dockers_request(tmp_path: Path) -> None:
    async def scenario() -> None:
        process = DockerPlugin(options(tmp_path), tmp_path, lambda *_: None)
        await process.start()
        await process.ready()
        (first,) = await asyncio.to_thread(pids, tmp_path)
        os.kill(first, signal.SIGKILL)
        assert b"200" in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        assert await asyncio.to_thread(pids, tmp_path) != [first]
        await process.close(is_final=True)

    asyncio.run(scenario())


def test_frozen_plugin_of_a_previous_agent_is_replaced_without_failing_dockers_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hang_detection, "PROBE_S", 0.05)
    monkeypatch.setattr(hang_detection, "CHECK_S", 0.1)
    log: list[str] = []

    async def scenario() -> None:
        previous, process = (DockerPlugin(options(tmp_path), tmp_path, lambda _, it: log.append(it)) for _ in range(2))
        await previous.start()
        await previous.ready()
        await previous.close(is_final=False)
        await process.start()
        await process.ready()
        (frozen,) = await asyncio.to_thread(pids, tmp_path)
        os.kill(frozen, signal.SIGSTOP)
        assert b"200" in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        await wait_for_exit(frozen)
        await process.close(is_final=True)

    asyncio.run(scenario())
    assert "the Docker plugin: its process stopped responding; restarting it" in log


def test_plugin_process_left_by_a_previous_agent_can_be_stopped(tmp_path: Path) -> None:
    async def scenario() -> None:
        process = DockerPlugin(options(tmp_path), tmp_path, lambda *_: None)
        await process.start()
        await process.ready()
        await process.close(is_final=False)
        (pid,) = await asyncio.to_thread(pids, tmp_path)
        await asyncio.to_thread(stop_processes, tmp_path)
        await asyncio.to_thread(stop_processes, tmp_path)
        await wait_for_exit(pid)
        assert not list((tmp_path / "p").iterdir())

    asyncio.run(scenario())


def test_request_queued_before_a_standalone_driver_starts_is_answered(tmp_path: Path) -> None:
    path = tmp_path / "weave.sock"
    with open_listener(path) as listener, socket.socket(socket.AF_UNIX) as client:
        client.settimeout(UNIT_TIMEOUT_S)
        client.connect(str(path))
        client.sendall(b"POST /Plugin.Activate HTTP/1.1\r\nHost: \r\nContent-Length: 0\r\n\r\n")
        with standalone_driver(tmp_path, DriverSocket("weave", "local", str(path), listener.fileno())):
            assert b"200" in client.recv(4096)
    assert not path.exists()


def test_standalone_driver_holds_a_request_until_its_agent_has_started(tmp_path: Path) -> None:
    path = tmp_path / "weave.sock"
    body = json.dumps({"NetworkID": "a" * 64, "EndpointID": "b" * 64, "Interface": {"Address": "10.0.1.2/24"}}).encode()
    with (
        open_listener(path) as listener,
        standalone_driver(tmp_path, DriverSocket("weave", "global", str(path), listener.fileno())),
        socket.socket(socket.AF_UNIX) as docker,
    ):
        assert b"200" in activate(path)
        docker.settimeout(UNIT_TIMEOUT_S)
        docker.connect(str(path))
        head = f"POST /NetworkDriver.CreateEndpoint HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
        docker.sendall(head.encode() + body)
        assert not select.select([docker], [], [], 0.3)[0], docker.recv(4096)
        with socket.create_server(options(tmp_path).agent, family=socket.AF_UNIX) as agent:
            agent.settimeout(UNIT_TIMEOUT_S)
            with agent.accept()[0] as connection:
                assert b"b" * 64 in connection.recv(4096)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        assert b"MacAddress" in docker.makefile("rb").read()


def test_failure_to_listen_on_the_plugin_socket_is_reported(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("a file")
    with pytest.raises(StartError, match="cannot listen"):
        asyncio.run(DockerPlugin(options(tmp_path), tmp_path, lambda *_: None).start())


@contextlib.contextmanager
def standalone_driver(directory: Path, driver: DriverSocket) -> Iterator[None]:
    """Run a driver that no agent has started, as the managed plugin does."""
    command = (sys.executable, "-m", "adapters.docker_plugin", replace(options(directory), drivers=(driver,)).to_text())
    with subprocess.Popen(command, pass_fds=(driver.fd,), env={**os.environ, "PYTHONPATH": str(ROOT)}) as process:
        try:
            yield
        finally:
            process.terminate()


def pids(runtime: Path) -> list[int]:
    processes = find_processes(runtime)
    for process in processes:
        process.close()
    return [process.pid for process in processes]


def activate(path: Path) -> bytes:
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as client:
        client.settimeout(UNIT_TIMEOUT_S)
        client.connect(str(path))
        client.sendall(b"POST /Plugin.Activate HTTP/1.1\r\nHost: \r\nContent-Length: 0\r\n\r\n")
        response = b""
        while chunk := client.recv(4096):
            response += chunk
        return response


async def wait_for_exit(pid: int) -> None:
    deadline = time.monotonic() + UNIT_TIMEOUT_S
    while is_alive(pid):
        assert time.monotonic() < deadline, "the process is still running"
        await asyncio.sleep(0.02)
