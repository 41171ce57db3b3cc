"""The driver `weavenet` with real daemons: its refusals, its isolation, and Traefik in front of two projects.

`test_comparison.py` compares its names and its reachability with those of Docker's own networks.
"""

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from ipaddress import ip_address
from pathlib import Path

import pytest

from core.defaults import NETWORK_RANGE
from core.networks.claims import candidates
from core.types import subnet_of
from datapath.devices.gratuitous_arp import ANNOUNCEMENTS, ETHERTYPE_ARP, announcement
from datapath.netns import run_in
from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER
from tests.docker.versions.docker_pair import Pair, address_of, docker_pair, remove_containers
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docs import proxy_images
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains, eventually_equal

CREATE = ("docker", "network", "create", "--driver=weavenet", "--ipam-driver=null")
NETWORK = {"driver": "weavenet", "ipam": {"driver": "null"}}
GROUP, PORT = "239.1.2.3", 5000


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def launched(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with docker_pair(request.param, tmp_path_factory.mktemp("named"), "--share-labels=traefik.") as pair:
        yield pair


@pytest.fixture
def pair(launched: Pair) -> Iterator[Pair]:
    yield launched
    remove_containers(launched)


def start(host: DockerHost, name: str, network: str, *options: str) -> None:
    host.try_run(*CREATE, network)
    host("docker", "run", "-d", f"--name={name}", f"--net={network}", *options, IMAGE, "sleep", "1000")


def refusal(host: DockerHost, *command: str) -> str:
    result = host.try_run(*command)
    assert result.returncode, f"{command} has succeeded"
    return result.stderr


@pytest.mark.nightly("off the main path")
def test_a_container_has_its_plain_address_in_its_hosts_file_until_it_leaves_the_network(pair: Pair) -> None:
    host = pair[0]
    host(*CREATE, "first")
    host(*CREATE, "second")
    script = "cat /etc/hosts >/at-start; exec sleep 1000"
    host("docker", "run", "-d", "--name=member", "--hostname=member", "--net=first", IMAGE, "sh", "-c", script)

    def own_addresses(file: str) -> list[str]:
        lines = host.try_run("docker", "exec", "member", "cat", file).stdout.splitlines()
        return [line.split()[0] for line in lines if line.endswith("\tmember")]

    first = address_of(host, "member", "first")
    eventually_equal(lambda: own_addresses("/at-start"), [first])
    host("docker", "network", "connect", "second", "member")
    host("docker", "network", "disconnect", "first", "member")
    after_leaving = own_addresses("/etc/hosts")

    # Docker 20.10 keeps the line of a network that a container has left, even for its own bridges.
    host("docker", "network", "create", "local")
    host("docker", "network", "connect", "local", "member")
    local = address_of(host, "member", "local")
    host("docker", "network", "disconnect", "local", "member")
    kept = [first] if local in own_addresses("/etc/hosts") else []
    assert after_leaving == [*kept, address_of(host, "member", "second")]


def test_what_the_driver_cannot_do_is_refused_with_the_remedy(pair: Pair) -> None:
    host = pair[0]
    assert "--ipam-driver null" in refusal(host, *CREATE[:-1], "forgotten")
    assert "use the driver weavemesh" in refusal(host, *CREATE[:-1], "--subnet=10.99.0.0/24", "fixed")
    # With its null IPAM driver, Docker refuses these itself.
    refusal(host, *CREATE, "--subnet=10.99.0.0/24", "fixed")
    assert "ipv6" in refusal(host, *CREATE, "--ipv6", "six").lower()
    host(*CREATE, "lan")
    run = ("docker", "run", "--rm", "--net=lan")
    refusal(host, *run, "--ip=10.48.0.5", IMAGE, "true")
    subnet = str(next(candidates(subnet_of(NETWORK_RANGE), "lan")))
    host("ip", "route", "add", subnet, "dev", "eth0")
    try:
        assert f"overlaps this host's route to {subnet}" in refusal(host, *run, IMAGE, "true")
    finally:
        host("ip", "route", "delete", subnet)
    assert "inet 10." in host(*run, IMAGE, "ip", "address", "show", "eth0")
    eventually(lambda: not any(row["Addresses"] for row in json.loads(host("weave", "ps", "--json"))), "the release")


def test_broadcast_and_multicast_reach_only_the_members(pair: Pair) -> None:
    one, two = pair
    places = {"sender": (one, "shop"), "member": (two, "shop"), "near": (one, "blog"), "far": (two, "blog")}
    with ExitStack() as stack:
        sockets = {}
        for name, (host, network) in places.items():
            start(host, name, network)
            sockets[name] = stack.enter_context(listen(host, name, address_of(host, name, network)))
        broadcast = socket.inet_ntoa(
            (int.from_bytes(socket.inet_aton(address_of(one, "sender", "shop"))) | 1023).to_bytes(4)
        )
        for destination in (GROUP, broadcast):
            eventually(lambda to=destination: is_delivered(sockets["sender"], to, sockets["member"]), destination)
        for name in ("near", "far"):
            with pytest.raises(TimeoutError):
                sockets[name].recv(100)


def open_socket(host: DockerHost, container: str, *kind: int) -> socket.socket:
    pid = host("docker", "inspect", "-f", "{{.State.Pid}}", container)
    return run_in(Path(f"/proc/{host.pid}/root/proc/{pid}/ns/net"), lambda: socket.socket(*kind))


def listen(host: DockerHost, container: str, address: str) -> socket.socket:
    sock = open_socket(host, container, socket.AF_INET, socket.SOCK_DGRAM)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + socket.inet_aton(address))
    sock.bind(("", PORT))
    sock.settimeout(0.5)
    return sock


def is_delivered(sender: socket.socket, destination: str, receiver: socket.socket) -> bool:
    sender.sendto(destination.encode(), (destination, PORT))
    try:
        while receiver.recv(100) != destination.encode():
            pass
    except TimeoutError:
        return False
    return True


def test_commands_know_the_names_on_these_networks(pair: Pair) -> None:
    one, two = pair
    start(two, "db", "shop")
    assert one("weave", "dns-lookup", "--wait", "db.shop") == address_of(two, "db", "shop")
    exported = one.try_run("weave", "service", "export", "sql", "5432", "--to", "db.shop")
    try:
        eventually_contains(lambda: exported.stderr + one("weave", "service", "ls"), "--network shop")
    finally:
        one.try_run("weave", "service", "rm", "sql")


def test_dns_add_and_detach_find_a_container_by_its_endpoint(pair: Pair) -> None:
    host = pair[0]
    start(host, "web", "shop")
    host("weave", "dns-add", "web", "-h", "www.weave.local")
    assert "docker network disconnect shop web" in refusal(host, "weave", "detach", "web")
    host("docker", "restart", "-t0", "web")
    eventually_equal(lambda: host("weave", "dns-lookup", "www"), address_of(host, "web", "shop"))
    host("docker", "network", "disconnect", "shop", "web")
    eventually_equal(lambda: host("weave", "dns-lookup", "www"), "")


def test_next_holder_of_an_address_has_its_own_mac_address_and_announces_it_repeatedly(pair: Pair) -> None:
    one, two = pair
    start(two, "client", "shop")
    start(one, "old", "shop")
    address, show_mac = address_of(one, "old", "shop"), ("cat", "/sys/class/net/eth0/address")
    old_mac = one("docker", "exec", "old", *show_mac)
    one("docker", "rm", "-f", "old")
    with open_socket(two, "client", socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETHERTYPE_ARP)) as sock:
        sock.settimeout(TIMEOUT_S)
        start(one, "new", "shop")
        mac = one("docker", "exec", "new", *show_mac)
        assert (address_of(one, "new", "shop"), mac == old_mac) == (address, False)
        expected = announcement(bytes.fromhex(mac.replace(":", "")), ip_address(address))
        # The first `ANNOUNCEMENTS` are sent together, and may be lost together.
        for _ in range(ANNOUNCEMENTS + 1):
            while sock.recv(len(expected)) != expected:
                pass
    two("docker", "exec", "client", "ping", "-c1", "-w60", address)


def test_refused_restart_is_reported_and_retried(pair: Pair) -> None:
    host, subnet = pair[0], str(next(candidates(subnet_of(NETWORK_RANGE), "lan")))
    start(host, "web", "lan", "--restart=always")
    host("ip", "route", "add", subnet, "dev", "eth0")
    try:
        host("sh", "-c", "kill -KILL $(docker inspect -f {{.State.Pid}} web)")
        eventually_contains(lambda: host("weave", "ls"), "web is down, because its restart was refused")
    finally:
        host("ip", "route", "delete", subnet)
    eventually(lambda: host.running() == ["web"] and "refused" not in host("weave", "ls"), "the retry")


@pytest.mark.nightly("a further application")
def test_traefik_serves_two_projects_that_each_have_a_private_db(pair: Pair) -> None:
    one, two = pair
    one("docker", "import", "-", "traefik", data=proxy_images.image_of(proxy_images.programs() / "traefik"))
    for host in pair:
        host(*CREATE, "proxy")
    for project, app_host, db_host in (("shop", two, one), ("blog", one, two)):
        for host, service in ((db_host, "db"), (app_host, "app")):
            program = ("docker", "compose") if host.succeeds("docker", "compose", "version") else ("docker-compose",)
            host("tee", "/run/compose.yaml", data=json.dumps(project_file(project)).encode())
            host(*program, "-p", project, "--file=/run/compose.yaml", "up", "-d", service)
    options = ("--providers.docker.endpoint=unix:///discovery/docker.sock", "--entrypoints.web.address=:80")
    mount = "--volume=/run/weave-discovery:/discovery:ro"
    one("docker", "run", "-d", "--name=traefik", "--net=proxy", "-p", "80:80", mount, "traefik", "/program", *options)
    for project in ("shop", "blog"):
        get = ("busybox", "wget", "-qO-", f"--header=Host: {project}", "http://198.18.9.1/")
        eventually_equal(lambda get=get: one.try_run(*get).stdout.strip(), f"data of {project}")


def project_file(project: str) -> dict:
    """Return a project whose `app` serves what it has fetched from `db`."""
    serve = {"image": IMAGE, "stop_signal": "SIGKILL"}
    labels = {f"traefik.http.routers.{project}.rule": f"Host(`{project}`)", "traefik.docker.network": "proxy"}
    fetch = "until wget -qO /www/index.html db; do sleep 0.2; done"
    return {
        "services": {
            "db": {**serve, "command": ["sh", "-c", f"echo data of {project} >/www/index.html; httpd -f -h /www"]},
            "app": {
                **serve,
                "command": ["sh", "-c", f"{fetch}; httpd -f -h /www"],
                "expose": [80],
                "labels": labels,
                "networks": ["default", "proxy"],
            },
        },
        "networks": {"default": {**NETWORK, "internal": True}, "proxy": {"external": True}},
    }
