"""Tests that the Docker plugin process outlives its agent, is adopted or replaced by the next one, and cleans up."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.children.docker_plugin import DockerPlugin
from adapters.agent.children.handover import ROOT, find_processes, stop_processes
from adapters.agent.part import StartError
from adapters.shared.agent_process import is_alive
from adapters.shared.docker.plugin_listener import open_listener
from adapters.shared.options.docker_plugin import DriverSocket, PluginOptions
from core.log_level import LogLevel
from tests.support.timeouts import UNIT_TIMEOUT_S


def options(folder: Path) -> PluginOptions:
    return PluginOptions(
        drivers=(
            DriverSocket("weave", "global", f"{folder}/p/w.sock"),
            DriverSocket("weavemesh", "local", f"{folder}/p/m.sock"),
        ),
        docker="",
        agent=f"{folder}/control.sock",
        state=f"{folder}/state.json",
        subnet="10.32.0.0/12",
    )


def test_plugin_outlives_the_agent_and_is_adopted_or_replaced_by_the_next(tmp_path: Path) -> None:
    notes: list[str] = []

    def note(level: LogLevel, text: str) -> None:
        notes.append(text)

    async def play() -> None:
        first = DockerPlugin(options(tmp_path), tmp_path, note)
        await first.start()
        # Docker may send requests immediately, because the sockets exist before the process starts.
        assert b'"NetworkDriver"]' in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        await first.ready()
        await first.close(is_over=False)
        (there,) = await asyncio.to_thread(pids, tmp_path)
        assert b"IpamDriver" in await asyncio.to_thread(activate, tmp_path / "p" / "m.sock")
        second = DockerPlugin(options(tmp_path), tmp_path, note)
        await second.start()
        await second.ready()
        assert await asyncio.to_thread(pids, tmp_path) == [there]
        await second.close(is_over=False)
        third = DockerPlugin(replace(options(tmp_path), multicast=True), tmp_path, note)
        await third.start()
        await third.ready()
        await gone(there)
        assert b"200" in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        await third.close(is_over=True)
        assert not list((tmp_path / "p").iterdir())
        assert not await asyncio.to_thread(pids, tmp_path)
        assert not notes

    asyncio.run(play())


def test_crashed_plugin_is_restarted_without_failing_dockers_request(tmp_path: Path) -> None:
    async def play() -> None:
        process = DockerPlugin(options(tmp_path), tmp_path, lambda *_: None)
        await process.start()
        await process.ready()
        (first,) = await asyncio.to_thread(pids, tmp_path)
        os.kill(first, signal.SIGKILL)
        assert b"200" in await asyncio.to_thread(activate, tmp_path / "p" / "w.sock")
        assert await asyncio.to_thread(pids, tmp_path) != [first]
        await process.close(is_over=True)

    asyncio.run(play())


def test_plugin_process_left_by_a_previous_agent_can_be_stopped(tmp_path: Path) -> None:
    async def play() -> None:
        process = DockerPlugin(options(tmp_path), tmp_path, lambda *_: None)
        await process.start()
        await process.ready()
        await process.close(is_over=False)
        (pid,) = await asyncio.to_thread(pids, tmp_path)
        await asyncio.to_thread(stop_processes, tmp_path)
        await asyncio.to_thread(stop_processes, tmp_path)
        await gone(pid)
        assert not list((tmp_path / "p").iterdir())

    asyncio.run(play())


def test_request_queued_before_a_standalone_driver_starts_is_answered(tmp_path: Path) -> None:
    path = tmp_path / "weave.sock"
    with open_listener(path) as listener, socket.socket(socket.AF_UNIX) as asking:
        asking.settimeout(UNIT_TIMEOUT_S)
        asking.connect(str(path))
        asking.sendall(b"POST /Plugin.Activate HTTP/1.1\r\nHost: \r\nContent-Length: 0\r\n\r\n")
        number = listener.fileno()
        drivers = (DriverSocket("weave", "local", str(path), number),)
        command = (
            sys.executable,
            "-m",
            "adapters.docker_plugin",
            replace(options(tmp_path), drivers=drivers).to_text(),
        )
        with subprocess.Popen(command, pass_fds=(number,), env={**os.environ, "PYTHONPATH": str(ROOT)}) as process:
            assert b"200" in asking.recv(4096)
            process.terminate()
    assert not path.exists()


def test_failure_to_listen_on_the_plugin_socket_is_reported(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("a file")
    with pytest.raises(StartError, match="cannot listen"):
        asyncio.run(DockerPlugin(options(tmp_path), tmp_path, lambda *_: None).start())


def pids(runtime: Path) -> list[int]:
    found = find_processes(runtime)
    for one in found:
        one.close()
    return [one.pid for one in found]


def activate(path: Path) -> bytes:
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as asking:
        asking.settimeout(UNIT_TIMEOUT_S)
        asking.connect(str(path))
        asking.sendall(b"POST /Plugin.Activate HTTP/1.1\r\nHost: \r\nContent-Length: 0\r\n\r\n")
        found = b""
        while part := asking.recv(4096):
            found += part
        return found


async def gone(pid: int) -> None:
    until = time.monotonic() + UNIT_TIMEOUT_S
    while is_alive(pid):
        assert time.monotonic() < until, "it lives on"
        await asyncio.sleep(0.02)
