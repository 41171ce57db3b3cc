"""Tests which addresses `weave ipam gc` releases, and which it keeps."""

import json
import os
import subprocess
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer
from typing import Any

import pytest

from adapters.command import container_names, ipam
from adapters.command.ipam import Verdict, find_holder, gc, judge
from adapters.shared.command_line import Failure

GONE, STOPPED, CREATED, BROKEN = ("a" * 64, "b" * 64, "c" * 64, "d" * 64)
NOW_S = 1_000_000.0
OLD_MS = 0


def entry(ident: str, *, since_ms: int = OLD_MS, left: tuple[str, ...] = ()) -> dict[str, Any]:
    return {"Ident": ident, "CIDRs": ["10.32.0.1/12"], "SinceMS": since_ms, "Left": list(left)}


class _Server(ThreadingUnixStreamServer):
    def __init__(self, path: Path, responses: dict[str, tuple[int, str]]) -> None:
        self.requests: list[str] = []
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                server.requests.append(f"{self.command} {self.path}")
                status, body = responses.get(self.path.partition("?")[0], (404, "none"))
                self.send_response(status)
                self.end_headers()
                self.wfile.write(body.encode())

            do_DELETE = do_GET

            def address_string(self) -> str:
                return "unix"

            def log_message(self, format: str, *args: Any) -> None:
                pass

        super().__init__(str(path), Handler)
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()


@pytest.fixture
def docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[_Server]:
    def state(text: str) -> tuple[int, str]:
        return 200, json.dumps({"Id": "0" * 64, "State": {"Status": text}})

    path = tmp_path / "docker.sock"
    monkeypatch.setenv("DOCKER_HOST", f"unix://{path}")
    server = _Server(
        path,
        {
            f"/containers/{STOPPED}/json": state("exited"),
            f"/containers/{CREATED}/json": state("created"),
            f"/containers/{BROKEN}/json": (500, "out of order"),
        },
    )
    yield server
    server.shutdown()
    server.server_close()


def test_gc_keeps_recent_leases_and_those_in_delayed_release() -> None:
    gone = Verdict(True, "looked for")
    assert judge(entry("x"), NOW_S, lambda _: gone) == gone
    assert not judge(entry("x", since_ms=int(NOW_S * 1000) - 59_000), NOW_S, lambda _: gone).is_gone
    assert not judge(entry("x", left=("10.32.0.1/12",)), NOW_S, lambda _: gone).is_gone


def test_pid_holder_is_gone_only_if_the_process_has_exited() -> None:
    child = subprocess.Popen(["true"])
    child.wait()
    assert find_holder(f"pid-{child.pid}").is_gone
    assert find_holder(str(child.pid)).is_gone
    assert not find_holder(f"pid-{os.getpid()}").is_gone


def test_container_holder_is_gone_only_if_docker_confirms_it(docker: _Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ipam, "control_groups", lambda: ["0::/system.slice"])
    assert [find_holder(ident).is_gone for ident in (GONE, STOPPED, CREATED, BROKEN)] == [True, True, False, False]
    monkeypatch.setattr(ipam, "control_groups", lambda: [f"0::/kubepods/cri-containerd-{GONE}.scope"])
    assert not find_holder(GONE).is_gone
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere/docker.sock")
    assert not find_holder(STOPPED).is_gone


def test_gc_output_includes_the_container_name_with_its_id(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(ipam, "docker_state", lambda _: ("exited", ""))
    monkeypatch.setattr(container_names, "container_names", lambda: {STOPPED: "web"})
    idle = json.dumps([entry(STOPPED), entry(GONE)])
    agent = _Server(tmp_path / "control.sock", {"/ipam/idle": (200, idle)})
    try:
        web, other = gc(["--dry-run"]).splitlines()
    finally:
        agent.shutdown()
        agent.server_close()
    assert web == f"{STOPPED} 10.32.0.1/12 would be freed: its Docker container is exited (web)"
    assert other == f"{GONE} 10.32.0.1/12 would be freed: its Docker container is exited"


def test_gc_frees_an_unidentified_holder_only_if_it_is_named_explicitly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    idle = json.dumps([entry("my-script"), entry("pid-0")])
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    agent = _Server(
        tmp_path / "control.sock",
        {"/ipam/idle": (200, idle), "/ipam/idle/my-script": (200, ""), "/ipam/idle/pid-0": (200, "")},
    )
    try:
        dry = gc(["--dry-run"])
        assert "my-script 10.32.0.1/12 kept: cannot identify its holder" in dry
        assert "pid-0 10.32.0.1/12 would be freed: process 0 no longer exists" in dry
        assert agent.requests == ["GET /ipam/idle"]
        gc([])
        assert agent.requests[1:] == ["GET /ipam/idle", "DELETE /ipam/idle/pid-0"]
        assert gc(["my-script"]) == "my-script 10.32.0.1/12 freed: named by you\n"
        with pytest.raises(Failure, match="other: no unused addresses"):
            gc(["other"])
    finally:
        agent.shutdown()
        agent.server_close()
