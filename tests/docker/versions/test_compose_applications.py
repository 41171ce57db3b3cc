"""Ordinary Compose files with real programs (`compose/`) run across two hosts, with the oldest and the newest Docker.

The files only add the network `weave`. On the second host, an override keeps the stateful services from starting.
"""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.docker_pair import Pair, docker_pair, remove_containers
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.support.applications import applications_image
from tests.support.docker_host import DockerHost, eventually
from tests.support.waiting import eventually_equal

pytestmark = [pytest.mark.nightly("further third-party programs"), requirements]
FILES, DIRECTORY = Path(__file__).with_name("compose"), "/run/compose"


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def launched(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    image = applications_image()
    files = subprocess.check_output(("tar", "-cC", FILES, "."))
    with docker_pair(request.param, tmp_path_factory.mktemp("compose")) as pair:
        for host in pair:
            host("docker", "import", "-", "applications", data=image)
            host("sh", "-ec", f"mkdir {DIRECTORY}; tar -xC {DIRECTORY}", data=files)
        yield pair


@pytest.fixture
def pair(launched: Pair) -> Iterator[Pair]:
    yield launched
    remove_containers(launched)


class Project:
    """One Compose file on one host."""

    def __init__(self, host: DockerHost, name: str, *, without: tuple[str, ...] = ()) -> None:
        self.host = host
        override = json.dumps({"services": {service: {"scale": 0} for service in without}})
        host("tee", f"{DIRECTORY}/override.yaml", data=override.encode())
        program = ("docker", "compose") if host.succeeds("docker", "compose", "version") else ("docker-compose",)
        files = (name, "override") if without else (name,)
        self._command = (*program, "-p", name, *(f"--file={DIRECTORY}/{file}.yaml" for file in files))

    def __call__(self, *args: str) -> str:
        return self.host(*self._command, *args)

    def run_in(self, service: str, *args: str) -> str:
        return self.host.try_run("docker", "exec", self.containers(service)[0], *args).stdout.strip()

    def containers(self, service: str, *filters: str) -> list[str]:
        label = f"--filter=label=com.docker.compose.service={service}"
        return self.host("docker", "ps", "-q", label, *filters).split()

    def wait_until_healthy(self, service: str, count: int = 1) -> list[str]:
        eventually(lambda: len(self.containers(service, "--filter=health=healthy")) == count, f"a healthy {service}")
        return self.containers(service)


def test_a_web_application_shares_its_database_and_replaces_a_replica_without_a_failed_request(pair: Pair) -> None:
    first, second = Project(pair[0], "shop"), Project(pair[1], "shop", without=("db", "front"))
    first("up", "-d")
    second("up", "-d")
    replicas = {*first.wait_until_healthy("web"), *second.wait_until_healthy("web")}
    assert second.containers("db") == []
    pages: list[list[str]] = []

    def visit() -> set[str]:
        pages.append(first.host("busybox", "wget", "-qO-", "http://127.0.0.1:8080/").split())
        return {replica for replica, _ in pages}

    eventually_equal(visit, replicas)
    assert [int(visits) for _, visits in pages] == list(range(1, len(pages) + 1))

    def responses() -> list[str]:
        return [line.split(":")[0].split()[0] for line in second.host("docker", "logs", "visitor").splitlines()]

    visitor = ("--net=weave", f"-v{DIRECTORY}:/app:ro", "applications", "python3", "/app/visitor.py")
    second.host("docker", "run", "-d", "--name=visitor", *visitor)
    eventually(responses)
    second("up", "-d", "--force-recreate", "web")
    (successor,) = second.wait_until_healthy("web")
    eventually(lambda: successor in responses())
    assert set(responses()) == {*replicas, successor}, second.host("docker", "logs", "visitor")


def test_the_replicas_of_a_cache_follow_their_primary_on_both_hosts(pair: Pair) -> None:
    first, second = Project(pair[0], "cache"), Project(pair[1], "cache", without=("primary",))
    first("up", "-d")
    second("up", "-d", "--scale", "replica=2")
    first.wait_until_healthy("replica")
    second.wait_until_healthy("replica", 2)
    assert second.run_in("replica", "redis-cli", "-h", "primary", "set", "colour", "blue") == "OK"
    script = "getent ahostsv4 replica | busybox awk '/STREAM/ {print $1}' | busybox xargs -I@ redis-cli -h @ get colour"
    for project in (first, second):
        eventually_equal(lambda project=project: project.run_in("replica", "sh", "-c", script).split(), ["blue"] * 3)


def test_workers_on_both_hosts_share_a_queue_and_keep_their_private_network(pair: Pair) -> None:
    first, second = Project(pair[0], "jobs"), Project(pair[1], "jobs", without=("queue",))
    first("up", "-d")
    second("up", "-d")
    eventually(lambda: "blocked_clients:2" in first.run_in("queue", "redis-cli", "info", "clients"))
    first.run_in("queue", "redis-cli", "rpush", "jobs", *map(str, range(10)))
    eventually_equal(lambda: first.run_in("queue", "redis-cli", "llen", "results"), "10")
    results = [line.split() for line in first.run_in("queue", "redis-cli", "lrange", "results", "0", "-1").splitlines()]
    assert sorted(int(square) for square, _ in results) == [number * number for number in range(10)]
    for project in (first, second):
        done = sum(worker in project.containers("worker") for _, worker in results)
        assert project.run_in("scratch", "redis-cli", "get", "done") == str(done)
