"""A Compose project's directory on the hosts of a pair, and the fixtures for tests of `weave compose-up`."""

import json
import subprocess
from collections.abc import Iterator

import pytest

from tests.docker.versions.docker_pair import Pair, docker_pair, remove_containers
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost
from tests.support.releases import released_archive

IDLE = {"image": IMAGE, "command": ["sleep", "100000"], "stop_signal": "SIGKILL"}
POSTGRES = """PATH=/usr/lib/postgresql/15/bin:$$PATH
[ -d $$PGDATA ] || { initdb --no-sync -A trust -U shop; echo host all all all trust >>$$PGDATA/pg_hba.conf; }
exec postgres -c listen_addresses='*' -c fsync=off -k /tmp"""
OLD_WEAVE = "PYTHONPATH=/opt/previous python3 -P -m adapters.command.cli"


@pytest.fixture(scope="module")
def launched(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with docker_pair("newest", tmp_path_factory.mktemp("compose-up")) as pair:
        yield pair


@pytest.fixture
def pair(launched: Pair) -> Iterator[Pair]:
    yield launched
    remove_containers(launched)


class Directory:
    """A project's directory on one host. In its scripts, `$A` and `$B` are the two hosts."""

    def __init__(self, pair: Pair, index: int, name: str, services: dict, **more: dict) -> None:
        self.host: DockerHost = pair[index]
        self._prefix = f"A={pair[0].name} B={pair[1].name}; mkdir -p /var/lib/{name}; cd /var/lib/{name}; "
        self.write("compose.yaml", json.dumps({"services": services, **more}))

    def __call__(self, script: str) -> str:
        return self.host("sh", "-ec", self._prefix + script)

    def try_run(self, script: str) -> subprocess.CompletedProcess[str]:
        return self.host.try_run("sh", "-ec", self._prefix + script)

    def refusal(self, script: str) -> str:
        result = self.try_run(script)
        assert result.returncode, result
        assert "Traceback" not in result.stderr, result.stderr
        return result.stderr

    def write(self, name: str, text: str) -> None:
        self.host("sh", "-ec", f"{self._prefix}cat >{name}", data=text.encode())


def on_both(pair: Pair, name: str, services: dict, **more: dict) -> tuple[Directory, Directory]:
    return Directory(pair, 0, name, services, **more), Directory(pair, 1, name, services, **more)


def install_previous(host: DockerHost, commit: str) -> None:
    """Make `OLD_WEAVE` run a release."""
    script = "rm -rf /opt/previous; mkdir /opt/previous; tar -x -C /opt/previous"
    host("sh", "-ec", script, data=released_archive(commit))
