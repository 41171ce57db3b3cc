"""Tests the Docker API proxy with docker-py, BuildKit's client and old Docker clients, against a real daemon."""

from __future__ import annotations

import io
import os
import re
import shutil
import socket
import subprocess
import tarfile
import threading
from collections.abc import Iterator
from pathlib import Path

import docker as docker_py
import pytest
from docker.errors import APIError, ContainerError, ImageNotFound, NotFound

from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.orphans import watched_hosts as watched_hosts
from tests.docker.proxied import ADDRESS, BARE, Proxied, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S

DATA = bytes(range(256)) * 1024
DEBIAN_DOCKER = "/usr/bin/docker"
"""The client from Debian's docker.io package, which has BuildKit built in."""
SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"
"""An empty SETTINGS frame, the first frame of an HTTP/2 connection (RFC 9113 §6.5)."""
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


@pytest.fixture(scope="module")
def client(docker: Proxied) -> Iterator[docker_py.DockerClient]:
    made = docker_py.DockerClient(docker.proxy, timeout=int(TIMEOUT_S), version="auto")
    yield made
    made.close()


def test_docker_py_runs_containers_on_the_network(client: docker_py.DockerClient) -> None:
    assert re.search(rf"inet {ADDRESS}/12.* ethwe", client.containers.run(BARE, network="none", remove=True).decode())
    with pytest.raises(ContainerError) as failed:
        client.containers.run(IMAGE, ["sh", "-c", "echo wrong >&2; exit 3"], network="none", remove=True)
    assert (failed.value.exit_status, failed.value.stderr) == (3, b"wrong\n")
    with pytest.raises(ImageNotFound):
        client.images.get("weavenet-test/nothing:9")
    with pytest.raises(NotFound):
        client.containers.get("nobody").start()
    with pytest.raises(APIError, match="301"):
        client.containers.run(IMAGE, "true", network="none", environment={"WEAVE_CIDR": "10.2.1.301/24"})


def test_docker_py_attaches_to_raw_and_multiplexed_streams(client: docker_py.DockerClient) -> None:
    for tty in (False, True):
        words = ["sh", "-c", "read line; echo got $line; echo bad >&2"]
        made = client.containers.create(IMAGE, words, network="none", tty=tty, stdin_open=True)
        stream = made.attach_socket(params={"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1})
        made.start()
        stream._sock.sendall(b"hello\n")
        found = b"".join(iter(lambda stream=stream: stream.read(4096), b""))
        # docker-py leaves the connection open until it is garbage-collected, and the proxy would keep serving it.
        connection = stream._sock
        stream.close()
        connection.close()
        assert b"got hello" in found
        # Without a TTY, each frame has a header with its stream type and size.
        assert (b"\x02\x00\x00\x00\x00\x00\x00\x04bad\n" in found) == (not tty)
        assert made.wait()["StatusCode"] == 0


def test_docker_py_runs_exec_commands_and_copies_files(client: docker_py.DockerClient) -> None:
    job = client.containers.run(IMAGE, ["sleep", "1000"], network="none", detach=True)
    assert b"ethwe" in job.exec_run(["ip", "addr", "show", "ethwe"]).output
    both = job.exec_run(["sh", "-c", "echo out; echo bad >&2"], demux=True).output
    assert both == (b"out\n", b"bad\n")
    assert b"".join(job.exec_run(["cat", "/etc/hosts"], stream=True).output).startswith(b"# created by Weave")
    assert job.exec_run(["id", "-u"], tty=True).output == b"0\r\n"
    with io.BytesIO() as file:
        with tarfile.open(fileobj=file, mode="w") as tar:
            member = tarfile.TarInfo("data")
            member.size = len(DATA)
            tar.addfile(member, io.BytesIO(DATA))
        assert job.put_archive("/", file.getvalue())
    pieces, stat = job.get_archive("/data")
    assert stat["size"] == len(DATA)
    with tarfile.open(fileobj=io.BytesIO(b"".join(pieces))) as tar:
        (member,) = tar.getmembers()
        found = tar.extractfile(member)
        assert found is not None
        assert found.read() == DATA
    job.remove(force=True)


def test_docker_py_follows_logs_and_events(client: docker_py.DockerClient) -> None:
    events = client.events(decode=True, filters={"type": "container"})
    words = ["sh", "-c", "echo one; echo two; read line"]
    job = client.containers.run(IMAGE, words, network="none", detach=True, stdin_open=True)
    lines = job.logs(stream=True, follow=True)
    assert b"".join([next(lines), next(lines)]) == b"one\ntwo\n"
    stats = job.stats(stream=True, decode=True)
    assert job.id.startswith(next(stats)["id"])
    threading.Thread(target=job.kill).start()
    assert list(lines) == []
    seen = [next(events)["Action"] for _ in range(3)]
    assert seen[:2] == ["create", "start"]
    events.close()
    job.remove(force=True)


def test_docker_py_builds_saves_and_loads_an_image(client: docker_py.DockerClient, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY data /data\nRUN wc -c /data\n")
    (tmp_path / "data").write_bytes(DATA)
    image, log = client.images.build(path=str(tmp_path), tag="weavenet-test/py:1", network_mode="none", nocache=True)
    assert any(str(len(DATA)) in line.get("stream", "") for line in log)
    saved = b"".join(image.save())
    assert [loaded.id for loaded in client.images.load(saved)] == [image.id]


@pytest.mark.skipif(
    not Path(DEBIAN_DOCKER).exists(), reason="Debian's docker.io is not installed: no BuildKit's client"
)
def test_buildkit_build_works_through_the_proxy(docker: Proxied, tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY data /data\nRUN wc -c /data\n")
    (tmp_path / "data").write_bytes(DATA * 16)
    words = ("build", "--no-cache", "--network=none", "--progress=plain", "-t", "weavenet-test/kit:1", str(tmp_path))
    environment = {**os.environ, "DOCKER_BUILDKIT": "1"}
    built = subprocess.run(
        (DEBIAN_DOCKER, "-H", docker.proxy, *words), capture_output=True, text=True, check=False, env=environment
    )
    assert built.returncode == 0, built.stderr
    assert f"{len(DATA) * 16} /data" in built.stdout + built.stderr
    assert run(docker, "--rm", "weavenet-test/kit:1", "wc", "-c", "/data").split()[0] == str(len(DATA) * 16)


@pytest.mark.parametrize(("path", "first"), [("/session", "daemon"), ("/v1.41/grpc", "client")])
def test_h2c_upgrade_relays_http2_frames_in_both_directions(docker: Proxied, path: str, first: str) -> None:
    head = f"POST {path} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 0\r\n"
    with docker.connected() as client:
        client.sendall(f"{head}X-Docker-Expose-Session-Uuid: u{path[-1]}\r\n\r\n".encode())
        answer, rest = b"", b""
        while b"\r\n\r\n" not in answer:
            answer += client.recv(4096)
        answer, _, rest = answer.partition(b"\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 101 ")
        assert b"upgrade: h2c" in answer.lower()
        if first == "daemon":
            # On a session connection, the daemon acts as the HTTP/2 client.
            assert received(client, rest, len(PREFACE)).startswith(PREFACE)
            client.sendall(SETTINGS)
        else:
            client.sendall(PREFACE + SETTINGS)
            frame = received(client, rest, 9)
            assert frame[3] == SETTINGS[3], "the daemon's settings come first"
        client.shutdown(socket.SHUT_WR)
        while client.recv(65536):
            pass


def received(client: socket.socket, found: bytes, size: int) -> bytes:
    while len(found) < size:
        piece = client.recv(65536)
        assert piece, f"ended after {found!r}"
        found += piece
    return found


def test_http_1_0_attach_receives_the_stream_after_the_headers(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", "sleep 1; echo out")
    with docker.connected() as client:
        client.sendall(b"POST /v1.20/containers/job/attach?stream=1&stdout=1 HTTP/1.0\r\nHost: d\r\n\r\n")
        found = b"".join(iter(lambda: client.recv(4096), b""))
    assert b"\r\n\r\n\x01\x00\x00\x00\x00\x00\x00\x04out\n" in found


@pytest.mark.skipif(shutil.which(DEBIAN_DOCKER) is None, reason="Debian's docker.io is not installed: no older client")
def test_installed_docker_clients_negotiate_the_same_api_version(docker: Proxied) -> None:
    versions = set()
    for program in dict.fromkeys((shutil.which("docker"), DEBIAN_DOCKER)):
        words = (str(program), "-H", docker.proxy, "version", "-f", "{{.Client.APIVersion}} {{.Server.APIVersion}}")
        done = subprocess.run(words, capture_output=True, text=True, check=True)
        versions.add(done.stdout.strip())
        ran = subprocess.run(
            (str(program), "-H", docker.proxy, "run", "--rm", "--net=none", BARE), capture_output=True, check=True
        )
        assert b"ethwe" in ran.stdout
    assert len(versions) == 1
