"""Tests starting containers before IPAM has a quorum, and as a user other than root."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from adapters.shared.docker.stuck_allocations import POLL_INTERVAL_S
from tests.docker.versions.both_dockers import docker_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import PROXY, DockerHost
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

SERVICES = 30
SECOND_HOST = """
ip netns add second
ip link add to-second type veth peer name eth0 netns second
ip addr add 198.18.9.1/30 dev to-second; ip link set to-second up
ip -n second addr add 198.18.9.2/30 dev eth0; ip -n second link set eth0 up; ip -n second link set lo up
export WEAVE_RUNTIME_DIR=/run/second WEAVE_DATA_DIR=/var/lib/second
nsenter --net=/run/netns/second weave launch --name ::2 --docker-api= --no-dns --ipalloc-init consensus=2 198.18.9.1
"""


@pytest.fixture(scope="module")
def newest(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    with docker_host("newest", tmp_path_factory.mktemp("starts")) as host:
        host("weave", "launch", "--ipalloc-init", "consensus=2")
        yield host


@pytest.mark.nightly("a further order of starting")
def test_compose_project_started_before_the_ipam_quorum_comes_up_completely(newest: DockerHost) -> None:
    def waiting() -> int:
        return len(json.loads(newest("weave", "status", "ipam", "--json"))["Waiting"])

    service = {"image": IMAGE, "network_mode": "bridge", "command": ["sh", "-c", "ip addr show ethwe; sleep 1000"]}
    file = json.dumps({"services": {f"s{number}": service for number in range(SERVICES)}}).encode()
    compose = ("env", f"DOCKER_HOST={PROXY}", "docker-compose", "-p", "big", "-f", "-")
    with ThreadPoolExecutor(1) as pool:
        up = pool.submit(newest.try_run, *compose, "up", "-d", data=file, timeout_s=3 * SLOW_TIMEOUT_S)
        eventually(lambda: up.done() or waiting() == SERVICES, timeout_s=SLOW_TIMEOUT_S)
        # All of them now query the agent about why they wait.
        time.sleep(2 * POLL_INTERVAL_S)
        newest("sh", "-ec", SECOND_HOST)
        assert up.result().returncode == 0, up.result().stderr
    eventually(lambda: newest(*compose, "logs", data=file).count("inet 10.") == SERVICES)
    assert len(newest.running()) == SERVICES


def test_members_of_the_docker_group_can_use_env_and_config_but_not_the_control_socket(newest: DockerHost) -> None:
    def as_user(groups: str, script: str) -> tuple[int, str]:
        result = newest.try_run(
            "setpriv", "--reuid=1000", "--regid=1000", groups, "env", "HOME=/tmp", "sh", "-c", script
        )
        return result.returncode, result.stdout + result.stderr

    member = f"--groups={newest('stat', '-c', '%g', PROXY.removeprefix('unix://'))}"
    assert as_user(member, "weave config") == (0, f"-H={PROXY}\n")
    script = 'eval $(weave env) && echo $DOCKER_HOST && docker version -f "{{.Server.Os}}"'
    assert as_user(member, script) == (0, f"{PROXY}\nlinux\n")
    assert "is for root only" in as_user(member, "weave connect 198.18.9.2")[1]
    status, text = as_user("--clear-groups", "weave config")
    assert (status, "join the group that owns Docker's socket" in text) == (1, True)


def test_any_user_can_read_the_status_and_the_lists(newest: DockerHost) -> None:
    user = ("setpriv", "--reuid=1000", "--regid=1000", "--clear-groups", "env", "HOME=/tmp")
    assert "Service: router" in newest(*user, "weave", "status")
    assert "(this host, " in newest(*user, "weave", "ls")
    assert newest(*user, "weave", "ps").startswith("weave:expose ")
    assert "10.32.0.1" in newest(*user, "weave", "why", "10.32.0.1")
