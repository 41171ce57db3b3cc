"""Tests the Docker API proxy with docker-py, BuildKit's client and old Docker clients, against a real daemon."""

import gc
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

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import ADDRESS, BARE, Proxied, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as requirements
from tests.support.timeouts import TIMEOUT_S

pytestmark = [pytest.mark.nightly("further third-party programs"), *requirements]
DATA = bytes(range(256)) * 1024
DEBIAN_DOCKER = "/usr/bin/docker"
"""The client from Debian's docker.io package, which has BuildKit built in."""
SETTINGS = b"\x00\x00\x00\x04\x00\x00\x00\x00\x00"
"""An empty SETTINGS frame, the first frame of an HTTP/2 connection (RFC 9113 §6.5)."""
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"


@pytest.fixture(scope="module")
def client(docker: Proxied) -> Iterator[docker_py.DockerClient]:
    docker_client = docker_py.DockerClient(docker.proxy, timeout=int(TIMEOUT_S), version="auto")
    yield docker_client
    docker_client.close()
    # docker-py leaves the connections of streams to the garbage collector. They would keep a replaced proxy running.
    gc.collect()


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
        args = ["sh", "-c", "read line; echo got $line; echo bad >&2"]
        container = client.containers.create(IMAGE, args, network="none", tty=tty, stdin_open=True)
        stream = container.attach_socket(params={"stdin": 1, "stdout": 1, "stderr": 1, "stream": 1})
        container.start()
        stream._sock.sendall(b"hello\n")
        output = b"".join(iter(lambda stream=stream: stream.read(4096), b""))
        assert b"got hello" in output
        # Without a TTY, each frame has a header with its stream type and size.
        assert (b"\x02\x00\x00\x00\x00\x00\x00\x04bad\n" in output) == (not tty)
        assert container.wait()["StatusCode"] == 0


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
    chunks, stat = job.get_archive("/data")
    assert stat["size"] == len(DATA)
    with tarfile.open(fileobj=io.BytesIO(b"".join(chunks))) as tar:
        (member,) = tar.getmembers()
        extracted = tar.extractfile(member)
        assert extracted is not None
        assert extracted.read() == DATA
    job.remove(force=True)


def test_docker_py_follows_logs_and_events(client: docker_py.DockerClient) -> None:
    events = client.events(decode=True, filters={"type": "container"})
    args = ["sh", "-c", "echo one; echo two; read line"]
    job = client.containers.run(IMAGE, args, network="none", detach=True, stdin_open=True)
    lines = job.logs(stream=True, follow=True)
    assert b"".join([next(lines), next(lines)]) == b"one\ntwo\n"
    stats = job.stats(stream=True, decode=True)
    assert job.id.startswith(next(stats)["id"])
    threading.Thread(target=job.kill).start()
    assert list(lines) == []
    actions = [next(events)["Action"] for _ in range(3)]
    assert actions[:2] == ["create", "start"]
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
    args = ("build", "--no-cache", "--network=none", "--progress=plain", "-t", "weavenet-test/kit:1", str(tmp_path))
    environment = {**os.environ, "DOCKER_BUILDKIT": "1"}
    built = subprocess.run(
        (DEBIAN_DOCKER, "-H", docker.proxy, *args), capture_output=True, text=True, check=False, env=environment
    )
    assert built.returncode == 0, built.stderr
    assert f"{len(DATA) * 16} /data" in built.stdout + built.stderr
    assert run(docker, "--rm", "weavenet-test/kit:1", "wc", "-c", "/data").split()[0] == str(len(DATA) * 16)


@pytest.mark.parametrize(("path", "first"), [("/session", "daemon"), ("/v1.41/grpc", "client")])
def test_h2c_upgrade_relays_http2_frames_in_both_directions(docker: Proxied, path: str, first: str) -> None:
    head = f"POST {path} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 0\r\n"
    with docker.open_connection() as client:
        client.sendall(f"{head}X-Docker-Expose-Session-Uuid: u{path[-1]}\r\n\r\n".encode())
        response, rest = b"", b""
        while b"\r\n\r\n" not in response:
            response += client.recv(4096)
        response, _, rest = response.partition(b"\r\n\r\n")
        assert response.startswith(b"HTTP/1.1 101 ")
        assert b"upgrade: h2c" in response.lower()
        if first == "daemon":
            # On a session connection, the daemon acts as the HTTP/2 client.
            assert receive_at_least(client, rest, len(PREFACE)).startswith(PREFACE)
            client.sendall(SETTINGS)
        else:
            client.sendall(PREFACE + SETTINGS)
            frame = receive_at_least(client, rest, 9)
            assert frame[3] == SETTINGS[3], "the daemon's settings come first"
        client.shutdown(socket.SHUT_WR)
        while client.recv(65536):
            pass


def receive_at_least(client: socket.socket, buffer: bytes, size: int) -> bytes:
    while len(buffer) < size:
        chunk = client.recv(65536)
        assert chunk, f"the connection closed after {buffer!r}"
        buffer += chunk
    return buffer


def test_http_1_0_attach_receives_the_stream_after_the_headers(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", "sleep 1; echo out")
    with docker.open_connection() as client:
        client.sendall(b"POST /containers/job/attach?stream=1&stdout=1 HTTP/1.0\r\nHost: d\r\n\r\n")
        response = b"".join(iter(lambda: client.recv(4096), b""))
    assert b"\r\n\r\n\x01\x00\x00\x00\x00\x00\x00\x04out\n" in response


@pytest.mark.skipif(shutil.which(DEBIAN_DOCKER) is None, reason="Debian's docker.io is not installed: no older client")
def test_installed_docker_clients_negotiate_the_same_api_version(docker: Proxied) -> None:
    versions = set()
    for program in dict.fromkeys((shutil.which("docker"), DEBIAN_DOCKER)):
        args = (str(program), "-H", docker.proxy, "version", "-f", "{{.Client.APIVersion}} {{.Server.APIVersion}}")
        result = subprocess.run(args, capture_output=True, text=True, check=True)
        versions.add(result.stdout.strip())
        run_result = subprocess.run(
            (str(program), "-H", docker.proxy, "run", "--rm", "--net=none", BARE), capture_output=True, check=True
        )
        assert b"ethwe" in run_result.stdout
    assert len(versions) == 1
