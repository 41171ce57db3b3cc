"""Tests Docker Compose without Swarm: services deployed separately on different hosts resolve each other by name."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.docker.orphans import CheckedHost, orphans
from tests.docker.orphans import no_orphans as no_orphans
from tests.support import debian_root, other_docker
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as docker_marks
from tests.support.download_cache import UnavailableError
from tests.support.labs import HostTable, consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [
    *docker_marks,
    pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is not installed"),
]
FILE = """
version: "2.4"
services:
  {service}:
    image: {image}
    command: sleep 1000
    stop_signal: KILL
    network_mode: bridge
"""
PROJECT = """
x-service: &service
  image: {image}
  stop_signal: KILL
x-health: &health
  interval: 1s
  start_interval: 100ms
  start_period: 60s
services:
  db: {{<<: *service, networks: [back], healthcheck: {{<<: *health, test: [CMD, ip, link, show, eth0]}}}}
  web:
    <<: *service
    networks: [front, back]
    links: ["db:database"]
    depends_on: {{db: {{condition: service_healthy}}}}
  client: {{<<: *service, networks: [front], depends_on: [web]}}
  cache:
    <<: *service
    hostname: cache
    domainname: shop.weave.local
    network_mode: bridge
    healthcheck: {{<<: *health, test: [CMD, ip, link, show, ethwe]}}
  worker:
    <<: *service
    network_mode: bridge
    links: ["cache:store"]
    depends_on: {{cache: {{condition: service_healthy}}}}
networks: {{front: , back: }}
"""
SLEEPER = "weavenet-test/sleeper:1"
BINARIES = ("dockerd", "containerd", "containerd-shim-runc-v2", "docker-proxy", "docker-init")
"""Binaries of the newest Docker that run with Debian 12's libraries. `runc` does not, so the local one is used."""
ADDRESS = r"10\.\d+\.\d+\.\d+"


class ComposeHost(Docker):
    """A daemon with Docker's own bridge, a proxy, and a Compose file."""

    def __init__(self, lab: Lab, host: str, directory: Path, service: str) -> None:
        (directory / host).mkdir()
        super().__init__(lab, host, directory / host, "--iptables=false", "--ip-masq=false")
        self._file = directory / host / "docker-compose.yml"
        self._file.write_text(FILE.format(service=service, image=IMAGE))
        runtime = Path(lab.environment(host)["WEAVE_RUNTIME_DIR"])
        self._environment = {**os.environ, "DOCKER_HOST": f"unix://{runtime}/weave.sock", "PYTHONPATH": ""}

    def compose(self, *args: str) -> str:
        result = self.try_compose(*args)
        assert result.returncode == 0, result.stderr
        return result.stdout + result.stderr

    def try_compose(self, *args: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ("docker-compose", "-p", "shop", "-f", str(self._file), *args),
            capture_output=True,
            text=True,
            check=False,
            env=self._environment,
            timeout=TIMEOUT_S,
        )


class NewestDocker(Docker):
    """The newest daemon, a proxy, and Compose 2 with a project."""

    def __init__(self, lab: Lab, directory: Path, root: Path) -> None:
        programs = directory / "programs"
        programs.mkdir()
        for name in BINARIES:
            (programs / name).symlink_to(next(root.glob(f"usr/*bin/{name}")))
        wrapper = directory / "dockerd"
        wrapper.write_text(f'#!/bin/sh\nPATH={other_docker.DIRECTORY or programs}:{programs}:$PATH exec dockerd "$@"\n')
        wrapper.chmod(0o755)
        self.program = str(wrapper)
        # The containerd image store is the default in Docker 29.
        super().__init__(lab, "C", directory, "--log-level=warn", "--feature=containerd-snapshotter=true")
        self._ctr, self._compose = (root / "usr/bin" / name for name in ("ctr", "docker-compose"))
        self._file = directory / "compose.yaml"
        self._file.write_text(PROJECT.format(image=SLEEPER))
        runtime = Path(lab.environment("C")["WEAVE_RUNTIME_DIR"])
        self._environment = {**os.environ, "DOCKER_HOST": f"unix://{runtime}/weave.sock"}

    def compose(self, *args: str) -> str:
        """Run Compose, which must succeed, and return its output."""
        command = (self._compose, "-p", "shop", "-f", self._file, *args)
        result = subprocess.run(command, capture_output=True, text=True, check=False, env=self._environment)
        assert result.returncode == 0, result.stderr
        return result.stdout + result.stderr

    def make_image_without_layers(self) -> None:
        """Create a runnable image for which `inspect` shows no command, by deleting its layers after unpacking."""
        self("create", "--name=origin", IMAGE, "sleep", "1000")
        self("commit", "origin", SLEEPER)
        self("rm", "origin")
        content = (self._ctr, "-a", f"{self._directory}/exec/containerd/containerd.sock", "-n", "moby", "content")
        listing = subprocess.run((*content, "ls"), capture_output=True, text=True, check=True).stdout
        layers = [line.split()[0] for line in listing.splitlines() if "containerd.io/uncompressed=" in line]
        subprocess.run((*content, "rm", *layers), capture_output=True, check=True)
        # Docker 29 shows the command of such an image.
        if int(self("version", "--format={{.Server.Version}}").partition(".")[0]) < 29:
            assert self("image", "inspect", "-f", "{{json .Config.Cmd}}", SLEEPER) == "null"

    def reaches(self, service: str, name: str) -> bool:
        """Return whether a service's container can ping a name."""
        return self.try_to("exec", f"shop-{service}-1", "ping", "-c1", "-W5", name).returncode == 0


@pytest.fixture
def newest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NewestDocker]:
    # Keep the name short: the daemon creates deeply nested sockets, and socket paths are limited to 108 bytes.
    directory = tmp_path_factory.mktemp("new")
    try:
        root = debian_root.newest_docker()
    except UnavailableError as error:
        pytest.skip(f"COMPOSE 2 IS NOT TESTED: {error}")
    text = lab_file(
        f"{NAME}d", "C", launch=(*consensus(1), "--proxy", "--docker-api", f"unix://{directory}/docker.sock")
    )
    with quiet_lab(text) as lab:
        daemon = NewestDocker(lab, directory, root)
        try:
            daemon.make_image_without_layers()
            yield daemon
        finally:
            # On shutdown, the daemon waits five seconds for clients that are still subscribed to its events.
            daemon.weave("stop")
            daemon.end()


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[ComposeHost, ComposeHost]]:
    directory = tmp_path_factory.mktemp("compose")
    tables = {host: HostTable(launch=("--docker-api", f"unix://{directory}/{host}/docker.sock")) for host in "AB"}
    text = lab_file(f"{NAME}c", tables, launch=(*consensus(2), "--proxy"))
    with quiet_lab(text) as lab:
        daemons = [ComposeHost(lab, "A", directory, "web")]
        try:
            daemons.append(ComposeHost(lab, "B", directory, "client"))
            yield daemons[0], daemons[1]
        finally:
            for host in daemons:
                host.end()


@pytest.fixture
def checked_hosts(hosts: tuple[ComposeHost, ComposeHost]) -> Sequence[CheckedHost]:
    return hosts


def test_compose_services_on_two_hosts_resolve_and_reach_each_other(hosts: tuple[ComposeHost, ComposeHost]) -> None:
    host_a, host_b = hosts
    host_a.compose("up", "-d", "--scale", "web=2")
    host_b.compose("up", "-d")
    webs = {line.split()[2] for line in host_a.weave("ps").stdout.splitlines()[1:]}
    expected = {cidr.partition("/")[0] for cidr in webs}
    assert len(expected) == 2

    def resolve(name: str) -> set[str]:
        output = host_b.compose("exec", "-T", "client", "busybox", "nslookup", name)
        return set(re.findall(rf"Address(?: \d)?:\s+({ADDRESS})", output))

    eventually(lambda: set(host_b.weave("dns-lookup", "web").stdout.split()) == expected)
    assert resolve("web.weave.local") == expected
    assert "3 packets received" in host_b.compose("exec", "-T", "client", "ping", "-c3", "-W2", "web")
    ping = ("exec", "-T", "web", "ping", "-c3", "-W2", "client")
    eventually(lambda: "3 packets received" in host_a.try_compose(*ping).stdout)
    assert "up-to-date" in host_a.compose("up", "-d", "--scale", "web=2"), "Compose finds nothing to recreate"
    host_a.compose("up", "-d", "--scale", "web=1")
    eventually(lambda: len(host_b.weave("dns-lookup", "web").stdout.split()) == 1)
    run = host_b.compose("run", "-T", "--rm", "client", "hostname", "-i")
    assert re.search(ADDRESS, run)
    host_a.compose("down")
    host_b.compose("down")
    eventually(lambda: host_b.weave("dns-lookup", "web").stdout == "")


@pytest.mark.nightly("a further way to attach")
@pytest.mark.skipif(bool(debian_root.why_none()), reason=f"COMPOSE 2 IS NOT TESTED: {debian_root.why_none()}")
def test_compose_networks_links_and_health_checks_work_through_the_proxy(newest: NewestDocker) -> None:
    newest.compose("up", "-d", "--wait")
    _check_project_connectivity(newest)
    assert not re.search("Creat|Start", newest.compose("up", "-d")), "Compose finds nothing to recreate"
    newest.compose("restart", "-t0", "cache", "db")
    _check_project_connectivity(newest)
    newest.compose("down")
    eventually(lambda: orphans(newest) == [])


def _check_project_connectivity(docker: NewestDocker) -> None:
    assert docker.reaches("web", "database"), "a link on a project network"
    assert docker.reaches("client", "web")
    assert not docker.reaches("client", "db"), "they have no network in common"
    assert docker.reaches("worker", "store"), "a link on Docker's own bridge"
    assert docker.reaches("worker", "cache.shop"), "a name on the overlay network"
