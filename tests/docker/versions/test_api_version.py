"""Tests that every request names an API version that the daemon offers, while Docker changes under a running agent."""

import contextlib
import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.versions.both_dockers import docker_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually

ADDRESS = "unix:///var/lib/relay.sock"
"""As the agent's host sees it."""


class Relay(socketserver.ThreadingUnixStreamServer):
    """Passes connections to one of several real daemons, and records the path of each connection's first request."""

    daemon_threads = True

    def __init__(self, path: Path) -> None:
        super().__init__(str(path), _Connection)
        self.daemon_socket = ""
        self.paths: list[str] = []
        self.upstreams: list[socket.socket] = []

    def change_to(self, host: DockerHost) -> None:
        """Close all connections, as a daemon does that is replaced."""
        self.daemon_socket, self.paths = f"/proc/{host.pid}/root/run/docker.sock", []
        for upstream in self.upstreams:
            with contextlib.suppress(OSError):
                upstream.shutdown(socket.SHUT_RDWR)


class _Connection(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        daemon_socket, paths = self.server.daemon_socket, self.server.paths
        with socket.socket(socket.AF_UNIX) as upstream, contextlib.suppress(OSError):
            upstream.connect(daemon_socket)
            self.server.upstreams.append(upstream)
            request = self.request.recv(65_536)
            paths += re.findall(r"^[A-Z]+ (\S+) HTTP", request.decode())
            upstream.sendall(request)
            while response := upstream.recv(65_536):
                self.request.sendall(response)


@contextlib.contextmanager
def relay_on(directory: Path) -> Iterator[Relay]:
    with Relay(directory / "disk" / "relay.sock") as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()


def use_docker(host: DockerHost, relay: Relay) -> None:
    """Run commands that query Docker, after the agent, the proxy and the plugin have reconnected."""
    eventually(lambda: sum("/events?" in path for path in relay.paths) >= 3, "three event streams")
    for command in ("doctor", "ls", "ps", "why missing"):
        assert "API version" not in host.try_run("env", f"DOCKER_HOST={ADDRESS}", "weave", *command.split()).stderr


@pytest.mark.nightly("further versions of Docker")
def test_requests_name_the_offered_version_through_an_upgrade_and_a_downgrade_of_docker(tmp_path: Path) -> None:
    for name in ("oldest", "newest"):
        (tmp_path / name).mkdir()
    with (
        docker_host("installed", tmp_path / "oldest") as oldest,
        docker_host("newest", tmp_path / "newest") as newest,
        relay_on(tmp_path / "oldest") as relay,
    ):
        for number, daemon in enumerate((oldest, newest, oldest)):
            relay.change_to(daemon)
            if not number:
                oldest("weave", "launch", f"--docker-api={ADDRESS}")
            use_docker(oldest, relay)
            daemon("docker", "run", "--rm", "--net=none", IMAGE, "true")
            offered = daemon("docker", "version", "--format={{.Server.APIVersion}}")
            # A request that was under way during the change has the former version.
            settled = relay.paths[next(index for index, path in enumerate(relay.paths) if "/events?" in path) :]
            assert {path.split("/")[1] for path in settled} == {"_ping", f"v{offered}"}
