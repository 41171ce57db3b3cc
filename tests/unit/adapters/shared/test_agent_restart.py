"""Tests that commands wait for an agent that is starting, but not for one that has stopped or failed."""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import UnixStreamServer
from types import SimpleNamespace

import pytest

from adapters.shared import agent_client, agent_restart, polling, systemd_unit
from adapters.shared.agent_client import NotRunning, send_request
from adapters.shared.agent_process import MARKER, write_pid

Serve = Callable[[Path, Callable[[str], tuple[int, str]]], None]


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Start HTTP servers on Unix sockets."""

    def start(path: Path, respond: Callable[[str], tuple[int, str]]) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, text = respond(self.path)
                self.wfile.write(f"HTTP/1.0 {status} X\r\n\r\n{text}".encode())

        server = stack.enter_context(UnixStreamServer(str(path), Handler))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)

    with ExitStack() as stack:
        yield start


@pytest.fixture
def control(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, serve: Serve) -> Path:
    """The socket of an agent that appears during the second pause of a client, and is ready a little later."""
    path, pauses = tmp_path / "control.sock", list[float]()

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 2:
            serve(path, lambda _: (200, "ready") if len(pauses) > 3 else (503, "not ready yet"))

    monkeypatch.setattr(polling, "time", SimpleNamespace(monotonic=time.monotonic, sleep=pause))
    monkeypatch.setattr(agent_restart, "BETWEEN_RUNS_S", 0.0)
    return path


def test_command_waits_for_an_agent_process_that_is_starting(control: Path) -> None:
    write_pid(control.parent)
    assert send_request(control, "GET", "/status") == "ready"


@pytest.mark.parametrize("state", ["running", "restarting", "exited"])
def test_command_waits_for_the_agent_container_unless_it_has_exited(control: Path, serve: Serve, state: str) -> None:
    docker = control.with_name("docker.sock")
    serve(docker, lambda _: (200, json.dumps({"State": {"Status": state}})))
    control.with_name(MARKER).write_text(json.dumps({"docker": str(docker), "name": "weave"}))
    if state == "exited":
        with pytest.raises(NotRunning):
            send_request(control, "GET", "/report")
    else:
        assert send_request(control, "GET", "/report") == "ready"


@pytest.mark.parametrize("state", ["activating", "failed"])
def test_command_waits_for_the_systemd_unit_unless_it_has_failed(
    control: Path, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    class PausingUnit:
        is_starting = False

    monkeypatch.setattr(systemd_unit, "RUNTIME", control.parent)
    monkeypatch.setattr(systemd_unit, "find", lambda _env: PausingUnit)
    monkeypatch.setattr(systemd_unit, "systemctl", lambda *args: subprocess.CompletedProcess(args, 3, f"{state}\n"))
    if state == "failed":
        with pytest.raises(NotRunning):
            send_request(control, "GET", "/report")
    else:
        assert send_request(control, "GET", "/report") == "ready"


def test_stop_and_short_timeout_requests_do_not_wait_for_the_agent(control: Path) -> None:
    write_pid(control.parent)
    with pytest.raises(NotRunning):
        send_request(control, "POST", "/stop")
    with pytest.raises(NotRunning):
        send_request(control, "GET", "/name", timeout_s=2)


def test_waiting_for_a_starting_agent_times_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_client, "RESTART_WAIT_S", 0.2)
    write_pid(tmp_path)
    with pytest.raises(NotRunning):
        send_request(tmp_path / "control.sock", "GET", "/status")
