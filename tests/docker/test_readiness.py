"""Tests that shared DNS names follow the state of real Docker containers, and what the doctor reports about them."""

import os
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.docs.machines import Machines, Shell
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.waiting import eventually, eventually_contains

CHECK = "--health-cmd 'test -e /ok' --health-interval 1s --health-retries 1 --health-start-period 1h"
SERVE = "alpine sh -c 'trap : HUP TERM; while :; do sleep 1; done'"
"""A program that survives SIGHUP and its stop signal."""
DENY_ALL = """{kind: NetworkPolicy, apiVersion: networking.k8s.io/v1, metadata: {name: deny-all},
    spec: {podSelector: {}, policyTypes: [Ingress, Egress]}}"""
Hosts = tuple[Shell, Shell]


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machines]:
    machines = Machines(tmp_path_factory.mktemp("machines"), f"wnh{os.getpid()}")
    try:
        machines.start()
        for host, peer in (("host1", ""), ("host2", "host1")):
            machines.need_docker(host)
            machines.run(host, f"weave launch --all-containers {peer}; weave prime")
        yield machines
    finally:
        machines.end()


@pytest.fixture
def hosts(machines: Machines) -> Iterator[Hosts]:
    with ExitStack() as stack:
        one, two = (stack.enter_context(Shell(machines.command(host))) for host in ("host1", "host2"))
        for shell in (one, two):
            stack.callback(shell.run, "docker ps -aq | xargs -r docker rm -f")
        one.run("settled")
        yield one, two


def expect(shell: Shell, *containers: str) -> None:
    """Wait until `web` resolves to exactly these containers."""
    lookups = "; ".join(f"weave dns-lookup {name}" for name in containers)
    command = f"echo $(weave dns-lookup web | sort); echo $( ({lookups}) | sort)"
    eventually(lambda: [len(line.split()) for line in set(shell.run(command).split("\n"))] == [len(containers)])


@pytest.mark.parametrize(
    "run",
    [
        pytest.param("docker run --net=weave", id="plugin"),
        pytest.param("docker $(weave config) run", marks=pytest.mark.nightly("a further way to attach"), id="proxy"),
        pytest.param("docker run", marks=pytest.mark.nightly("a further way to attach"), id="all"),
    ],
)
def test_shared_name_follows_health_checks_and_signals(hosts: Hosts, run: str) -> None:
    one, two = hosts
    for name in ("blue", "green"):
        labels = "-l com.docker.compose.config-hash -l com.docker.compose.service=web"
        two.run(f"{run} -d --name {name} {labels} {CHECK} {SERVE}")
    expect(one, "blue", "green")
    assert "none of its containers is ready" in one.run("! weave dns-lookup --wait --timeout 0.5 web")
    two.run("docker exec blue sh -c '>/ok'")
    assert one.run("weave dns-lookup --wait web") == one.run("weave dns-lookup blue")
    assert "(starting)" in one.run("weave ls green")
    two.run("docker kill -s HUP blue; docker exec green sh -c '>/ok'")
    expect(one, "blue", "green")
    two.run("docker pause green")
    expect(one, "blue")
    two.run("docker unpause green; docker kill -s TERM blue")
    expect(one, "green")
    assert "blue is stopping" in one.run("weave why blue")
    two.run("docker restart -t0 blue")
    expect(one, "blue", "green")


def test_client_that_resolves_for_each_request_sees_no_failure_while_a_replica_is_replaced(hosts: Hosts) -> None:
    one, two = hosts
    program = "trap 'sleep 4; exit' TERM; sleep 2; hostname >/www/host; httpd -f -h /www & wait"
    replica = (
        "docker run -d --net=weave --network-alias web --name {0} -h {0} --health-cmd 'wget -qO- localhost' "
        f'--health-interval 1s --health-start-period 1h alpine sh -c "{program}"; weave dns-lookup --wait {{0}}'
    )
    two.run(replica.format("old"))
    one.run("weave dns-lookup --wait web")
    requests = "while :; do wget -qO- http://web/host || echo failed; sleep 0.05; done"
    one.run(f"docker run -d --net=weave --name client alpine sh -c '{requests}'")
    eventually(lambda: one.run("docker logs client"))
    two.run(f"{replica.format('new')}; docker stop old; docker rm old")
    assert set(one.run("docker logs client").splitlines()) == {"old", "new"}


def test_state_that_changed_while_the_agent_was_down_is_read_again(hosts: Hosts) -> None:
    one, two = hosts
    for name in ("blue", "green"):
        two.run(f"docker run -d --net=weave --name {name} --network-alias web {SERVE}")
    two.run("docker pause blue")
    expect(one, "green")
    two.run("read pid _ </run/weave/weave.pid; kill -9 $pid; docker unpause blue; docker pause green")
    two.run("weave launch --all-containers host1")
    expect(one, "blue")


def test_doctor_reports_a_service_with_a_named_volume_on_two_hosts(hosts: Hosts) -> None:
    labels = "-l com.docker.compose.config-hash -l com.docker.compose.project=shop -l com.docker.compose.service"
    for shell in hosts:
        shell.run(f"docker run -d --net=weave {labels}=db -v data:/data {SERVE}")
        shell.run(f"docker run -d --net=weave {labels}=web --tmpfs /cache {SERVE}")
    report = eventually_contains(lambda: hosts[0].run("weave doctor || :"), "service db of the Compose project shop")
    assert "service web" not in report


def test_deny_all_policy_closes_the_outside_with_and_without_a_second_interface(hosts: Hosts) -> None:
    one, _ = hosts
    one.run("docker network create --internal --driver weavemesh --ipam-driver weavemesh --subnet 10.40.1.0/24 closed")
    for name, run in {
        "plugged": "docker run --net=weave",
        "proxied": "docker $(weave config) run",
        "internal": "docker run --net=closed",
        "alone": "docker $(weave config) run --net=none",
    }.items():
        one.run(f"{run} -d --name {name} {SERVE}")
        has_gateway = "default" in one.run(f"docker exec {name} ip route")
        assert has_gateway == (name in ("plugged", "proxied"))

    one.run(f"echo '{DENY_ALL}' | weave policy apply -")
    why = "for name in plugged proxied internal alone; do weave why $name 192.0.2.1:80 | head -1; done"
    eventually(lambda: [line.split(":")[0] for line in one.run(why).splitlines()] == ["denied"] * 4)
    one.run("weave policy rm deny-all")
