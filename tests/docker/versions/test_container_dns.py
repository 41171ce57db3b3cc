"""DNS as Docker users see it, with the oldest and the newest Docker: names, /etc/hosts and resolv.conf."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import pytest

from core.containers.names import GENERATED
from core.defaults import DNS_SERVER, DOCKER_DNS_SERVER
from tests.docker.versions.both_dockers import NEWEST_AND_NIGHTLY_OLDER, docker_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.busybox import IMAGE
from tests.support.docker_host import PROXY, DockerHost
from tests.support.waiting import eventually, eventually_equal

SLEEPING = (IMAGE, "sleep", "1000")
LAUNCH = ("weave", "launch", "--all-containers")
SERVICE = "-lcom.docker.compose.config-hash -lcom.docker.compose.service=sql"
ATTACH_METHODS = {"proxy": ("-H", PROXY, "run"), "plugin": ("run", "--net=weave"), "all-containers": ("run",)}
UPSTREAM = "198.18.53.1"
UPSTREAM_SERVER = f"""
import socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("{UPSTREAM}", 53))
while True:
    query, client = server.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    count = question.startswith(b"\\7outside\\7example\\0\\0\\1")
    record = bytes.fromhex("c00c 0001 0001 00000001 0004") + socket.inet_aton("{UPSTREAM}")
    server.sendto(query[:2] + bytes((0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0)) + question + record * count, client)
"""
"""Resolves outside.example to its own address."""


class Row(NamedTuple):
    """A container and its DNS names without our domain; reverse lookups return the first."""

    name: str
    options: str
    names: str


NAMING_RULE = (
    Row("plain", "", "plain"),
    Row("web", "-h web", "web"),
    Row("queue", "-h rabbit", "rabbit queue"),
    Row("mail", "-h smtp.example.com", "mail"),
    Row("ldap", "-h dir --domainname example.com", "ldap"),
    Row("agent", "-h {host}", "agent"),
    Row("es1", "-h search.weave.local", "search es1"),
    Row("app-sql-1", f"-h store {SERVICE}", "store app-sql-1 sql"),
    Row("shop-sql-1", f"-h db --domainname shop.weave.local {SERVICE}", "db.shop shop-sql-1 sql.shop"),
)


@pytest.fixture(scope="module", params=NEWEST_AND_NIGHTLY_OLDER)
def launched(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    directory = tmp_path_factory.mktemp("dns")
    with docker_host(request.param, directory) as host:
        host("ip", "addr", "add", UPSTREAM, "dev", "lo")
        host(
            "sh", "-c", f"echo nameserver {UPSTREAM} >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf"
        )
        host.spawn("python3", "-c", UPSTREAM_SERVER, log=directory / "upstream.log")
        host(*LAUNCH)
        yield host


@pytest.fixture
def host(launched: DockerHost) -> Iterator[DockerHost]:
    yield launched
    launched.try_run("docker", "rm", "-f", *launched("docker", "ps", "-aq").split())


def address_of(host: DockerHost, container: str) -> str:
    """Return a container's address on the network; empty while it has none."""
    return "".join(host.try_run("weave", "ps", container).stdout.split()[2:3]).partition("/")[0]


def inside(host: DockerHost, container: str, script: str) -> str:
    return host.try_run("docker", "exec", container, "sh", "-c", script).stdout.strip()


def servers(host: DockerHost, container: str) -> list[str]:
    return [line.split()[1] for line in host.dns_servers(container) if line.startswith("nameserver")]


@pytest.mark.nightly("a comparison of the three ways to attach")
def test_proxy_plugin_and_all_containers_register_the_same_dns_names(host: DockerHost) -> None:
    def records() -> dict[str, list[str]]:
        by_address: dict[str, list[str]] = {}
        for entry in json.loads(host("weave", "status", "dns", "--json")):
            # The hostnames that Docker generates are tested in `test_dns_relay.py`.
            if not GENERATED.fullmatch(name := entry["Hostname"].removesuffix(".weave.local.")):
                by_address.setdefault(entry["Address"], []).append(name)
        return by_address

    for method, command in ATTACH_METHODS.items():

        def start(row: Row, command: tuple[str, ...] = command) -> str:
            options = row.options.format(host=host.name).split()
            return host("docker", *command, "-d", "--name", row.name, *options, *SLEEPING)

        with ThreadPoolExecutor(3) as pool:
            containers = list(pool.map(start, NAMING_RULE))
        expected = sorted(sorted(row.names.split()) for row in NAMING_RULE)
        eventually_equal(lambda: sorted(map(sorted, records().values())), expected)
        addresses = {name: address for address, names in records().items() for name in names}
        lookups = "; ".join(f"nslookup {addresses[row.name]} {DNS_SERVER}" for row in NAMING_RULE)
        reverse = [line.split()[-1] for line in inside(host, "plain", lookups).splitlines() if "name =" in line]
        assert reverse == [f"{row.names.split()[0]}.weave.local" for row in NAMING_RULE], method
        host("docker", "rm", "-f", *containers)


def test_dns_groups_separate_compose_projects_and_doctor_reports_name_clashes(host: DockerHost) -> None:
    def start(project: str, service: str, *options: str) -> None:
        labels = (
            "-lcom.docker.compose.config-hash",
            f"-lcom.docker.compose.project={project}",
            f"-lcom.docker.compose.service={service}",
        )
        host.proxied("run", "-d", f"--name={project}-{service}-1", *labels, *options, *SLEEPING)

    for project, service in (("shop", "db"), ("blog", "db"), ("shop", "app")):
        start(project, service, f"--domainname={project}.weave.local")
    assert address_of(host, "shop-db-1") in inside(host, "shop-app-1", "ping -c1 db")
    host("docker", "kill", "shop-db-1")
    eventually_equal(lambda: inside(host, "shop-app-1", "ping -c1 db 2>&1"), "ping: bad address 'db'")
    assert address_of(host, "blog-db-1") in inside(host, "shop-app-1", "ping -c1 db.blog")
    for project in ("shop", "blog"):
        start(project, "cache")
    (finding,) = (line for line in host.try_run("weave", "doctor").stdout.splitlines() if "Compose projects" in line)
    assert "cache.weave.local resolves to containers of several Compose projects: blog, shop" in finding


@pytest.mark.nightly("off the main path")
def test_own_hostname_and_custom_resolv_conf_survive_an_agent_stop(host: DockerHost) -> None:
    host("sh", "-c", f"echo nameserver {UPSTREAM} >/run/mounted.conf")
    mount, shared = "-v/run/mounted.conf:/etc/resolv.conf:ro", "-hes.weave.local"
    options = {"usual": (), "mounted": (mount,), "es1": (shared,), "es2": (shared, mount)}
    for name, args in options.items():
        host.proxied("run", "-d", f"--name={name}", *args, *SLEEPING)
    host("docker", "run", "-d", "--name=vpn", *SLEEPING)
    addresses = {name: address_of(host, name) for name in options}
    eventually_equal(lambda: servers(host, "vpn"), [DNS_SERVER])
    inside(host, "vpn", "echo nameserver 127.0.0.9 >/etc/resolv.conf")
    resolved = {name: sorted(inside(host, name, "hostname -i").split()) for name in options}
    assert resolved == {**{name: [addresses[name]] for name in options}, "es1": sorted(list(addresses.values())[2:])}
    host("weave", "stop")
    try:
        assert {name: inside(host, name, "hostname -i") for name in options} == addresses
    finally:
        host(*LAUNCH)
    eventually_equal(lambda: sorted(inside(host, "es1", "hostname -i").split()), resolved["es1"])
    host("docker", "rename", "vpn", "tunnel")
    # The proxy renames a container only after it has attached it.
    eventually(lambda: host.try_run("weave", "dns-lookup", "tunnel").stdout.strip())
    assert servers(host, "tunnel") == ["127.0.0.9"]


def test_dns_keeps_working_when_docker_networks_are_connected(host: DockerHost) -> None:
    def resolves(*names: str) -> bool:
        return inside(host, "web", "".join(f"ping -c1 -W1 {name} | cat; " for name in names)).count("PING") == len(
            names
        )

    host.proxied("run", "-d", "--name=web", *SLEEPING)
    host.proxied("run", "-d", "--name=db", *SLEEPING)
    host("docker", "network", "disconnect", "bridge", "web")
    host("docker", "network", "connect", "bridge", "web")
    eventually(lambda: resolves("db", "outside.example"))
    for network in ("first", "second"):
        host("docker", "network", "create", network)
        host("docker", "network", "connect", network, "web")
        eventually_equal(lambda: servers(host, "web"), [DOCKER_DNS_SERVER])
        eventually(lambda: resolves("db", "outside.example"))


def test_why_and_doctor_report_a_published_port_bound_to_the_overlay_address(host: DockerHost) -> None:
    for name, port, listen in (("next", 8080, "$(hostname -i)"), ("fine", 8081, "0.0.0.0")):
        script = f"exec /bin/busybox httpd -f -p {listen}:3000"
        host.proxied("run", "-d", f"--name={name}", f"-p{port}:3000", IMAGE, "sh", "-c", script)
    eventually(lambda: "published port 8080 of next refuses connections" in host("weave", "why", "next"))
    assert "published port" not in host("weave", "why", "fine")
    doctor = host.try_run("weave", "doctor").stdout
    assert "published port 8080 of next" in doctor
    assert "-e HOSTNAME=0.0.0.0" in doctor
    assert "8081" not in doctor
