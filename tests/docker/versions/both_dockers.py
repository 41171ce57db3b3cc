"""A common interface to test hosts that run the oldest and the newest tested version of Docker."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import debian_root
from tests.support.docker_host import DockerHost
from tests.support.download_cache import UnavailableError
from tests.support.namespace_machine import ClusterMachine
from tests.support.root_host import shipped_python

DOCKERS = ("installed", "newest")
OLDER_DOCKER = pytest.mark.nightly("the older Docker")
NEWEST_AND_NIGHTLY_OLDER = (pytest.param("installed", marks=OLDER_DOCKER), "newest")
"""`DOCKERS` as the parameters of a fixture."""


class InstalledDockerHost(DockerHost):
    """A host with this machine's own Docker and Compose, which are 20.10 and 1.29 on Debian 12."""

    def __init__(self, directory: Path) -> None:
        self.name, self._directory = "installed", directory

    def _boot(self) -> None:
        self._machine = ClusterMachine(self._directory / "memory", self.name, str(Path(sys.executable).parent))
        self.pid = self._machine.pid
        self("mount", "--bind", str(self._directory / "disk"), "/var/lib")

    def _halt(self) -> None:
        self._machine.die()
        shutil.rmtree(self._directory / "memory")

    def command(self, *args: str) -> tuple[str, ...]:
        return self._machine.command(*args)


@contextmanager
def docker_host(kind: str, directory: Path) -> Iterator[DockerHost]:
    """Run a host with one of `DOCKERS`, without an agent; skip the test if that Docker is not available."""
    with unstarted_host(kind, directory) as host:
        yield host


def unstarted_host(kind: str, directory: Path) -> DockerHost:
    """Return the same host before it has booted."""
    if kind == "installed":
        if not shutil.which("dockerd") or not shutil.which("docker-compose"):
            pytest.skip("dockerd or docker-compose is not installed")
        host: DockerHost = InstalledDockerHost(directory)
    else:
        try:
            root = debian_root.newest_docker()
            host = DockerHost(root, shipped_python(), directory)
        except UnavailableError as error:
            pytest.skip(f"NOTHING IS TESTED WITH THE NEWEST DOCKER: {error}")
    return host
