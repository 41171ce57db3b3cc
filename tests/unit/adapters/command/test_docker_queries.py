"""Tests how commands locate the Docker daemon, and how they handle its responses."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from adapters.command import docker_queries
from adapters.command.docker_queries import address, inspect
from adapters.shared.docker import slow_requests
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from tests.support.waiting import eventually


@pytest.mark.parametrize(
    ("env", "docker_host"),
    [
        ({}, "unix:///var/run/docker.sock"),
        ({"DOCKER_HOST": "tcp://h:1"}, "tcp://h:1"),
        ({"DOCKER_HOST": "tcp://h:1", "DOCKER_CLIENT_ARGS": "--tls -H unix:///a"}, "unix:///a"),
        ({"DOCKER_CLIENT_ARGS": "--host=unix:///b"}, "unix:///b"),
        ({"DOCKER_CLIENT_ARGS": "-H"}, "unix:///var/run/docker.sock"),
    ],
)
def test_docker_address_is_resolved_like_the_docker_cli(env: dict[str, str], docker_host: str) -> None:
    assert address(env) == docker_host


@pytest.mark.parametrize(
    ("docker_host", "message"),
    [
        ("unix:///nowhere/docker.sock", "connect to Docker at unix:///nowhere/docker.sock: no such file or directory"),
        ("ssh://h", "expected unix:///PATH or tcp://HOST:PORT"),
        ("tcp://127.0.0.1:99999", "expected unix"),
        ("tcp://127.0.0.1:x", "expected unix"),
        ("tcp://192.0.2.1:2375", "is not on this host"),
        ("tcp://127.0.0.1:1", "refused"),
    ],
)
def test_invalid_or_unreachable_docker_host_is_reported_with_the_cause(
    monkeypatch: pytest.MonkeyPatch, docker_host: str, message: str
) -> None:
    monkeypatch.setenv("DOCKER_HOST", docker_host)
    with pytest.raises(DockerError, match=message):
        inspect("web")


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_wait_for_a_hanging_daemon_is_announced_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], method: str
) -> None:
    daemon, notices = f"unix://{tmp_path}/d", []
    monkeypatch.setattr(slow_requests, "QUERY_S" if method == "GET" else "CHANGE_S", 0.01)
    with ThreadPoolExecutor(1) as command, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{tmp_path}/d")
        listener.listen()
        with pytest.raises(DockerError, match="does not respond; see 'systemctl status docker'"):
            docker_queries.send_request(daemon, method, "/info", limit_s=0.01)
        assert capsys.readouterr().err == "", "an optional lookup gives up in silence"

        command.submit(docker_queries.send_request, daemon, method, "/info")
        eventually(lambda: notices.append(capsys.readouterr().err) or "".join(notices).endswith("\n"), "the notice")
        assert "".join(notices) == f"weave: waiting for Docker at {daemon} to respond ...\n"
        with pytest.raises(DockerError, match="does not respond"):
            docker_queries.send_request(daemon, method, "/info", limit_s=0.1)
    assert capsys.readouterr() == ("", "")


def test_request_that_has_ended_is_not_announced_later(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slow_requests, "QUERY_S", 3600.0)
    before = threading.enumerate()
    with slow_requests.announced("unix:///prompt", "GET", None):
        (timer,) = (it for it in threading.enumerate() if isinstance(it, threading.Timer) and it not in before)
    is_cancelled = timer.finished.is_set()
    timer.cancel()
    assert is_cancelled


def test_missing_tls_certificate_error_includes_the_path(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name, value in (("HOST", "tcp://127.0.0.1:1"), ("TLS_VERIFY", "1"), ("CERT_PATH", str(tmp_path))):
        monkeypatch.setenv(f"DOCKER_{name}", value)
    with pytest.raises(DockerError, match=f"{tmp_path}/ca.pem: .*DOCKER_CERT_PATH"):
        inspect("web")


@pytest.mark.parametrize(
    ("response", "error", "message"),
    [
        (b"HTTP/1.1 404 Not Found\r\n\r\n{}", Missing, "web"),
        (b'HTTP/1.1 500 Oops\r\n\r\n{"message": "out of order"}', DockerError, "error from Docker at .*: out of order"),
        (b"HTTP/1.1 200 OK\r\n\r\n[1, 2]", DockerError, "is not a Docker daemon"),
        (b"HTTP/1.1 200 OK\r\n\r\n\xff\xfe", DockerError, "is not a Docker daemon"),
        (b'HTTP/1.1 200 OK\r\n\r\n{"Id": 7}', DockerError, "is not a Docker daemon"),
        (b"garbage", DockerError, "cannot connect to Docker"),
        (b"", DockerError, "cannot connect to Docker"),
    ],
)
def test_error_or_malformed_response_raises_a_docker_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, response: bytes, error: type[Exception], message: str
) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/d")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{tmp_path}/d")
        listener.listen()

        def serve() -> None:
            for reply in (b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\n\r\nOK", response):
                connection, _ = listener.accept()
                connection.recv(65_536)
                connection.sendall(reply)
                connection.close()

        thread = threading.Thread(target=serve)
        thread.start()
        with pytest.raises(error, match=message):
            inspect("web")
        thread.join()


def test_network_namespace_owner_is_found_through_container_network_modes(monkeypatch: pytest.MonkeyPatch) -> None:
    modes = {
        "web": "bridge",
        "side": "container:web",
        "third": "container:side",
        "a": "container:b",
        "b": "container:a",
        "orphan": "container:ended",
        "ended": "container:web",
        "widow": "container:removed",
        "left": "container:again",
        "again": "bridge",
    }
    pids = {"ended": 0, "again": 8}

    def inspect(name: str) -> DockerContainer:
        if name not in modes:
            raise Missing(404, name)
        state = {"Pid": pids.get(name, 7)}
        return parse_container({"Id": f"id of {name}", "HostConfig": {"NetworkMode": modes[name]}, "State": state})

    monkeypatch.setattr(docker_queries, "inspect", inspect)
    monkeypatch.setattr("os.path.samefile", lambda path, other: path == other)
    owners = {name: docker_queries.network_owner(name) for name in (*modes, "nobody")}
    web = "id of web"
    assert owners == {
        **dict.fromkeys(("web", "side", "third"), web),
        **dict.fromkeys(("a", "b", "nobody"), ""),
        **{name: f"id of {name}" for name in ("orphan", "ended", "widow", "left", "again")},
    }


def test_invalid_docker_tls_settings_fail_the_client_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    for client_args in ("", "--tls=false", "-H unix:///d.sock"):
        docker_queries.check_client({"DOCKER_CLIENT_ARGS": client_args})
    with pytest.raises(DockerError, match=r"enables TLS, but Docker at unix:///var/run/docker\.sock does not use it"):
        docker_queries.check_client({"DOCKER_CLIENT_ARGS": "--tls"})
    with socket.create_server(("127.0.0.1", 0)) as server:
        docker_host = f"tcp://127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setenv("DOCKER_CLIENT_ARGS", f"--tls -H {docker_host}")
        with pytest.raises(DockerError, match=f"cannot set up TLS to Docker at {docker_host}"):
            docker_queries.check_client({"DOCKER_CLIENT_ARGS": f"--tls -H {docker_host}"})
