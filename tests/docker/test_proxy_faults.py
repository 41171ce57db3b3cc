"""Tests the Docker API proxy with faulty clients, daemons and agents: clients get valid responses, nothing leaks."""

import contextlib
import json
import subprocess
import threading
import time
from pathlib import Path

import pytest

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import BARE, Proxied, proxies, request, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

KILLED = (137, 143)
"""The exit statuses of containers that the daemon kills when it shuts down."""
POST = b"POST /v1.41/containers/create HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\n"
BUILD = (
    b"POST /v1.41/build HTTP/1.1\r\nHost: d\r\nContent-Type: application/x-tar\r\nTransfer-Encoding: chunked\r\n\r\n"
)


def send_raw(docker: Proxied, data: bytes) -> tuple[int, str]:
    """Send raw bytes, and return the status and error message of the response."""
    with docker.open_connection() as client:
        # The proxy may respond and close the connection before everything has been sent.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            client.sendall(data)
        response = b""
        while chunk := client.recv(65536):
            response += chunk
    head, _, body = response.partition(b"\r\n\r\n")
    return int(head.split()[1]), str(json.loads(body)["message"])


@pytest.mark.parametrize(
    ("data", "status", "message"),
    [
        (b"\0" * 100 + b"\r\n\r\n", 400, "malformed"),
        (b"GET /info HTTP/1.1\r\n" + b"a: b\r\n" * 50_000, 400, "malformed request"),
        (b"GET /info HTTP/1.1\r\na: " + b"b" * 100_000 + b"\r\n\r\n", 400, "the header is longer than"),
        (b"GET /info HTTP/1.1\r\n bad: b\r\n\r\n", 400, "a header field is malformed"),
        (b"GET /info HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400, "Content-Length is malformed"),
        (POST + b"Content-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", 400, "conflicts with Content-Length"),
        (POST + b"Transfer-Encoding: chunked\r\n\r\nnonsense\r\n", 400, "the size of a chunk is malformed"),
        (POST + b"Connection: close\r\nContent-Length: 8388609\r\n\r\n" + bytes(8_388_609), 413, "the body is longer"),
        (POST + b"Connection: close\r\nContent-Length: 4\r\n\r\nnull", 400, ""),
        (POST + b'Connection: close\r\nContent-Length: 12\r\n\r\n{"Image":""}', 400, ""),
        (POST + b'Connection: close\r\nContent-Length: 14\r\n\r\n{"Image":"no"}', 404, "No such image: no"),
    ],
)
def test_invalid_request_gets_a_docker_style_json_error(
    docker: Proxied, data: bytes, status: int, message: str
) -> None:
    response = send_raw(docker, data)
    assert response[0] == status, response
    assert message in response[1]


def test_truncated_json_gets_the_error_of_the_daemon(docker: Proxied) -> None:
    status, message = send_raw(docker, POST + b'Connection: close\r\nContent-Length: 5\r\n\r\n{"a":')
    assert status in (400, 500), "the status depends on Docker's version"
    assert "unexpected EOF" in message


def test_clients_that_disconnect_abruptly_leak_no_file_descriptors(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "started", IMAGE, "sleep", "1000")
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", "while true; do echo tick; sleep 0.1; done")
    before = open_files(docker)
    partial_requests = (
        POST + b"Content-Length: 1000\r\n\r\n{",
        b"POST /v1.41/containers/cre",
        BUILD + b"8\r\nhalf",
        b"GET /v1.41/images/get?names=" + IMAGE.encode() + b" HTTP/1.1\r\nHost: d\r\n\r\n",
        b"GET /v1.41/containers/job/logs?follow=1&stdout=1 HTTP/1.1\r\nHost: d\r\n\r\n",
        b"POST /v1.41/containers/job/attach?stream=1&stdout=1 HTTP/1.1\r\nHost: d\r\nUpgrade: tcp\r\n"
        b"Connection: Upgrade\r\nContent-Length: 0\r\n\r\n",
        b"POST /v1.41/containers/started/start HTTP/1.1\r\nHost: d\r\nContent-Length: 0\r\n\r\n",
        b"POST /v1.41/session HTTP/1.1\r\nHost: d\r\nUpgrade: h2c\r\nConnection: Upgrade\r\n\r\n",
        b"GET /v1.41/events HTTP/1.1\r\nHost: d\r\n\r\n",
    )
    for data in partial_requests:
        for awaits_response in (False, True):
            with docker.open_connection() as client:
                client.sendall(data)
                if awaits_response and b"\r\n\r\n" in data and b"half" not in data and not data.endswith(b"{"):
                    client.recv(1)
    eventually(lambda: open_files(docker) <= before)
    assert "ethwe" in docker("exec", "started", "ip", "link"), "it is attached although the client disconnected"


def test_proxy_recovers_from_a_daemon_restart_under_load_without_hanging(docker: Proxied) -> None:
    results: list[subprocess.CompletedProcess[str]] = []
    stop = threading.Event()

    def load() -> None:
        while not stop.is_set():
            results.append(docker.try_to("run", "--rm", "--net=none", BARE))

    threads = [threading.Thread(target=load) for _ in range(3)]
    for thread in threads:
        thread.start()
    eventually(lambda: len(results) >= 3)
    docker.stop_daemon()
    count = len(results)
    eventually(lambda: len(results) > count + 3)
    docker.start_daemon()
    count = len(results)
    eventually(lambda: sum(result.returncode == 0 for result in results[count:]) >= 3)
    stop.set()
    for thread in threads:
        thread.join(TIMEOUT_S)
        assert not thread.is_alive(), "a client hangs"
    for result in results:
        if result.returncode == 0:
            assert "ethwe" in result.stdout, result
        else:
            assert result.stderr or result.returncode in KILLED, result
    assert any("Cannot connect to the Docker daemon" in result.stderr for result in results)


def test_containers_are_reattached_or_cleaned_up_after_the_daemon_is_killed(docker: Proxied) -> None:
    # The next daemon stops the leftover containers, and would wait ten seconds for any that ignore SIGTERM.
    options = ("-d", "--stop-signal", "KILL")
    run(docker, *options, "--name", "always", "--restart", "always", IMAGE, "sleep", "1000")
    run(docker, *options, "--name", "once", IMAGE, "sleep", "1000")
    pid = docker("inspect", "-f", "{{.State.Pid}}", "always")
    docker.kill_daemon()
    assert len(docker.ps().splitlines()) == 3, "the containers keep running and stay attached"
    assert "Cannot connect to the Docker daemon" in docker.try_to("start", "once").stderr
    docker.start_daemon()
    eventually(lambda: docker("inspect", "-f", "{{.State.Pid}}", "always") not in (pid, "0"))
    assert "ethwe" in docker("exec", "always", "ip", "addr", "show", "ethwe")
    eventually(lambda: len(docker.ps().splitlines()) == 2)
    assert not is_running(docker, "once")


def test_pipelined_requests_on_one_connection_are_all_answered(docker: Proxied) -> None:
    ping = b"GET /_ping HTTP/1.1\r\nHost: d\r\n\r\n"
    with docker.open_connection() as client:
        client.sendall(ping * 50 + b"GET /_ping HTTP/1.1\r\nHost: d\r\nConnection: close\r\n\r\n")
        response = b""
        while chunk := client.recv(65536):
            response += chunk
    assert response.count(b"HTTP/1.1 200 OK") == 51
    assert request(docker, "GET", "/v1.41/containers/none/json")[0] == 404


def is_running(docker: Proxied, name: str) -> bool:
    return docker.run_direct("inspect", "-f", "{{.State.Running}}", name) == "true"


def open_files(docker: Proxied) -> int:
    """Return the proxy's number of open file descriptors, as a minimum of samples to ignore short-lived ones."""
    (pid,) = proxies(docker)
    counts = []
    for _ in range(3):
        counts.append(len(list(Path(f"/proc/{pid}/fd").iterdir())))
        time.sleep(0.02)
    return min(counts)
