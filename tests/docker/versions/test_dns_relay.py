"""DNS in containers that have other servers besides ours, on two hosts with the oldest and the newest Docker."""

import os
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from core.defaults import DNS_SERVER
from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.docker_pair import (
    EXTERNAL,
    LARGE_COUNT,
    PRIVATE,
    Pair,
    address_of,
    docker_pair,
    remove_containers,
)
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost
from tests.support.waiting import eventually, eventually_contains, eventually_equal

FIND = "for name; do ping -c1 -w1 $name 2>&1 | grep -o '^PING.*)' || echo $name=; done"
TCP_QUERIES = """
import socket, sys
with socket.create_connection((sys.argv[1], 53), 10) as connection, connection.makefile("rb") as responses:
    for name in sys.argv[2:]:
        labels = b"".join(bytes((len(label),)) + label.encode() for label in name.split("."))
        query = bytes.fromhex("0001 0100 0001 0000 0000 0000") + labels + bytes.fromhex("00 0001 0001")
        connection.sendall(len(query).to_bytes(2) + query)
        print(int.from_bytes(responses.read(int.from_bytes(responses.read(2)))[6:8]))
"""
"""Prints the number of addresses of each name."""
SIGNAL = """
import os, pathlib, sys
for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
    try:
        words = path.read_text().split("\\0")
        if any(word.startswith(tuple(sys.argv[1:])) for word in words[1:4]) and "-c" not in words[:2]:
            os.kill(int(path.parent.name), 9)
    except OSError:
        continue
"""
"""Kills the processes of the test host, which has its own PID namespace, that run these modules."""


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def launched(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with docker_pair(request.param, tmp_path_factory.mktemp("relay")) as pair:
        yield pair


@pytest.fixture
def pair(launched: Pair) -> Iterator[Pair]:
    yield launched
    remove_containers(launched)


def start(host: DockerHost, name: str, *options: str, network: str = "weave", first: str = "") -> str:
    """Start a container whose first instruction looks up the names in `first`; return its address."""
    command = ("sh", "-c", f"{FIND}; exec sleep 1000", "-", *first.split())
    host("docker", "run", "-d", f"--name={name}", f"--net={network}", "--stop-signal=KILL", *options, IMAGE, *command)
    return address_of(host, name, network)


def service(project: str, name: str) -> tuple[str, ...]:
    """Return the options with which Compose creates a container of a service."""
    labels = (
        "-lcom.docker.compose.config-hash",
        f"-lcom.docker.compose.project={project}",
        f"-lcom.docker.compose.service={name}",
    )
    return (*labels, f"--network-alias={name}")


def lookup(host: DockerHost, container: str, name: str) -> list[str]:
    output = host.try_run("docker", "exec", container, "nslookup", "-type=a", f"{name}.").stdout
    return sorted(re.findall(r"^Address: ([\d.]+)$", output, re.MULTILINE))


def first_lookups(host: DockerHost, container: str, count: int) -> list[str]:
    """Return the addresses in the first lines of a container's log; an empty text for a failed lookup."""
    eventually(lambda: len(host("docker", "logs", container).splitlines()) >= count)
    return [line.partition("(")[2].rstrip(")") for line in host("docker", "logs", container).splitlines()]


def over_tcp(host: DockerHost, container: str, server: str, *names: str) -> list[int]:
    netns = host("docker", "inspect", "-f", "--net=/proc/{{.State.Pid}}/ns/net", container)
    return [int(count) for count in host("nsenter", netns, "python3", "-c", TCP_QUERIES, server, *names).split()]


def wait_for_name(host: DockerHost, name: str, count: int = 1) -> None:
    eventually_equal(lambda: len(host.try_run("weave", "dns-lookup", name).stdout.split()), count)


def test_names_resolve_across_hosts_and_other_names_as_before(pair: Pair) -> None:
    here, there = pair
    db, remote_web = start(there, "db"), start(there, "web", "--network-alias=www")
    start(there, "cache")
    local_web = start(here, "web", "--network-alias=www")
    wait_for_name(here, "www", 2)
    wait_for_name(here, "cache")
    start(here, "app", "--read-only", "--cap-drop=ALL", "--cap-add=NET_RAW", first="db outside.example nothing")
    assert first_lookups(here, "app", 3) == [db, EXTERNAL, ""]
    assert lookup(here, "app", "www") == sorted((local_web, remote_web))
    assert lookup(here, "app", "web") == [local_web]
    assert over_tcp(here, "app", "127.0.0.11", "www", *["large.example"] * 3) == [2, *[LARGE_COUNT] * 3]
    with ThreadPoolExecutor(6) as pool:
        counts = pool.map(lambda _: over_tcp(here, "app", "127.0.0.11", *["large.example"] * 20), range(6))
        assert list(counts) == [[LARGE_COUNT] * 20] * 6
    assert lookup(here, "app", there("docker", "exec", "db", "hostname")) == [db]

    here("docker", "network", "create", "back")
    cache = start(here, "cache", network="back")
    here("docker", "network", "connect", "back", "app")
    eventually_equal(lambda: lookup(here, "app", "cache"), [cache])
    here("docker", "kill", "cache")
    eventually_equal(lambda: lookup(here, "app", "cache"), [])
    here("docker", "network", "disconnect", "weave", "app")
    eventually_equal(lambda: lookup(here, "app", "db"), [])

    start(here, "explicit", f"--dns={DNS_SERVER}")
    eventually_equal(lambda: lookup(here, "explicit", "www"), [local_web])
    assert lookup(here, "explicit", "db") == [db]


def test_a_service_never_resolves_to_another_project(pair: Pair) -> None:
    here, there = pair
    own, other = start(there, "shop-db-1", *service("shop", "db")), start(here, "db", *service("blog", "db"))
    wait_for_name(here, "db", 2)
    start(here, "shop-app-1", *service("shop", "app"), first="db")
    assert first_lookups(here, "shop-app-1", 1) == [own]
    there("docker", "kill", "shop-db-1")
    wait_for_name(here, "db")
    assert lookup(here, "shop-app-1", "db") == []
    start(there, "tool", *service("tools", "tool"))
    assert lookup(there, "tool", "db") == [other]


def test_network_options_and_subnets_limit_the_names(pair: Pair) -> None:
    here, there = pair
    start(there, "db")
    wait_for_name(here, "db")
    create = ("docker", "network", "create", "-dweavemesh")
    here(*create, "--ipam-driver=weavemesh", "--subnet=10.40.1.0/24", "apart")
    here(*create, "--ipam-driver=weavemesh", "--subnet=10.40.2.0/24", "-oworks.weave.dns=false", "plain")
    start(here, "apart", network="apart")
    start(here, "plain", network="plain")
    assert (lookup(here, "apart", "db"), len(lookup(here, "apart", "db.weave.local"))) == ([], 1)
    assert lookup(here, "plain", "db.weave.local") == []
    assert "IPAM" not in here("weave", "status")
    here(*create, "careless")
    eventually_contains(lambda: here("weave", "status"), "on the network careless, so other hosts assign the same")
    here("docker", "network", "rm", "careless")
    eventually(lambda: "careless" not in here("weave", "status"))


def test_the_proxy_forwards_to_the_servers_of_a_container(pair: Pair) -> None:
    here, there = pair
    db = start(there, "db")
    wait_for_name(here, "db")
    here.proxied("run", "-d", "--name=app", f"--dns={PRIVATE}", IMAGE, "sleep", "1000")
    assert (lookup(here, "app", "db"), lookup(here, "app", "outside.example")) == ([db], [PRIVATE])
    assert over_tcp(here, "app", DNS_SERVER, "db", "large.example") == [1, LARGE_COUNT]
    here("docker", "network", "create", "back")
    cache = start(here, "cache", network="back")
    here("docker", "network", "connect", "back", "app")
    expected = [[db], [cache], [PRIVATE]]
    eventually_equal(lambda: [lookup(here, "app", name) for name in ("db", "cache", "outside.example")], expected)

    own = here("docker", "exec", "app", "hostname", "-i")
    here("weave", "attach", "10.47.0.7/12", "app")
    here("weave", "detach", f"{own}/12", "app")
    eventually_equal(lambda: here("docker", "exec", "app", "hostname", "-i"), "10.47.0.7")


@pytest.mark.nightly("further variants of a Compose project")
def test_names_survive_restarts_and_docker_answers_when_our_processes_are_gone(pair: Pair) -> None:
    here, there = pair
    db = start(there, "db")
    wait_for_name(here, "db")
    start(here, "app", "--restart=always", first="db")
    loop = "while :; do nslookup -type=a db. | grep -c ^Name; sleep 0.05; done"
    here("docker", "run", "-d", "--name=loop", "--net=weave", "--stop-signal=KILL", IMAGE, "sh", "-c", loop)
    # Another TTL replaces the DNS server, as an upgrade does.
    for ttl in ("2", "1"):
        here("weave", "set", "--dns-ttl", ttl)
    count = len(here("docker", "logs", "loop").split())
    eventually(lambda: len(here("docker", "logs", "loop").split()) > count + 10)
    assert set(here("docker", "logs", "loop").split()) == {"1"}
    here("docker", "rm", "-f", "loop")

    here.stop_docker()
    here.start_docker()
    assert first_lookups(here, "app", 2) == [db, db]

    here("python3", "-c", SIGNAL, "adapters.dns_server")
    eventually_equal(lambda: lookup(here, "app", "db"), [db])
    here("python3", "-c", SIGNAL, "adapters.agent", "adapters.command")
    assert lookup(here, "app", "db") == [db]
    try:
        here("python3", "-c", SIGNAL, "adapters.")
        eventually_equal(lambda: lookup(here, "app", "db"), [])
        assert (lookup(here, "app", "app"), lookup(here, "app", "outside.example")) == (
            [address_of(here, "app")],
            [EXTERNAL],
        )
    finally:
        here("weave", "launch", "--resume")
    eventually_equal(lambda: lookup(here, "app", "db"), [db])
    here("weave", "set", "--plugin-dns=false")
    eventually_equal(lambda: lookup(here, "app", "db"), [])
    here("weave", "set", "--plugin-dns=true")
    eventually_equal(lambda: lookup(here, "app", "db"), [db])


@pytest.mark.nightly("further variants of a Compose project")
def test_a_busy_container_resolves_external_names_after_a_live_restore(pair: Pair) -> None:
    _, host = pair
    host.stop_docker()
    host.spawn("dockerd", "--live-restore", log=Path(os.devnull))
    eventually(lambda: host.succeeds("docker", "version"))
    loop = "while :; do nslookup -type=a outside.example. & sleep 0.3; done >/dev/null"
    host("docker", "run", "-d", "--name=busy", "--net=weave", "--stop-signal=KILL", IMAGE, "sh", "-c", loop)
    eventually_equal(lambda: lookup(host, "busy", "outside.example"), [EXTERNAL])
    host.stop_docker()
    host.spawn("dockerd", "--live-restore", log=Path(os.devnull))
    eventually_equal(lambda: lookup(host, "busy", "outside.example"), [EXTERNAL])


@pytest.mark.nightly("further variants of a Compose project")
def test_the_network_is_replaced_after_a_change_of_the_range(pair: Pair) -> None:
    here, _ = pair
    start(here, "old")
    for host in pair:
        host("weave", "set", "--ipalloc-range", "10.64.0.0/16")
    remedy = "stop its containers (old)"
    eventually_contains(lambda: here.try_run("weave", "doctor").stdout, remedy)
    assert remedy in here.try_run("docker", "run", "--rm", "--net=weave", IMAGE, "true").stderr
    here("docker", "stop", "old")
    eventually(lambda: here.succeeds("docker", "start", "old"))
    assert address_of(here, "old").startswith("10.64.")
    assert remedy not in here.try_run("weave", "doctor").stdout
