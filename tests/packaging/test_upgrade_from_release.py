"""Hosts of the previous release go to this one and back under traffic, and the package refuses to skip a release.

The hosts run Debian 12, so the released packages run on its Python.
"""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import architectures
import debian_package
import pytest

from core.version import VERSION
from tests.kernel.packets_each_ms import Pings
from tests.packaging.lookups import Lookups
from tests.support import debian_root
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.download_cache import UnavailableError
from tests.support.released_builds import copy_released_package
from tests.support.releases import PREVIOUS, PREVIOUS_VERSION, TOO_OLD, TOO_OLD_VERSION
from tests.support.root_host import PRODUCT, shipped_python
from tests.support.timeouts import BOOT_TIMEOUT_S

WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"UPGRADES OF THE PACKAGE ARE NOT TESTED: {WHY_NOT}")
DEBIAN_PACKAGES = (*debian_root.HOST_WITH_APT, "busybox-static", "docker.io", "iptables", "python3")
SERVER = {"image": IMAGE, "command": ["httpd", "-f", "-h", "/data"], "stop_signal": "SIGKILL"}
CLIENT = {"image": IMAGE, "command": ["sleep", "100000"], "stop_signal": "SIGKILL"}
PROJECT = {
    "services": {"db": SERVER | {"volumes": ["data:/data"]}, "web": CLIENT, "guest": CLIENT},
    "volumes": {"data": {}},
}
POLICY = """\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: not-guest, namespace: shop}
spec:
  podSelector: {matchLabels: {com.docker.compose.service: db}}
  ingress:
  - from: [{podSelector: {matchLabels: {com.docker.compose.service: web}}}]
  - ports: [{port: 80}]
"""
EXPORTED_ORDER = "http://198.18.9.2:8080/order"
DOCKERS_RESOLVER = "127.0.0.11"
COMPOSE_UP = "cd /var/lib/shop; weave compose-up 2>&1"
RUNS = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"
AGENT = "cat /run/weave/weave.pid"
PYTHON_OF_AGENT = "read pid _ </run/weave/weave.pid; readlink /proc/$pid/exe"
PYTHONS = {PREVIOUS_VERSION: "/usr/bin/python3.11", VERSION: "/usr/lib/weavenet/python/bin/python3.15"}


class DebianHost(DockerHost):
    """A host whose programs find their modules and bytecode where the package has put them."""

    def command(self, *args: str) -> tuple[str, ...]:
        return super().command("env", "--unset=PYTHONPATH", "--unset=PYTHONPYCACHEPREFIX", *args)


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the packages of this version and the previous release."""
    try:
        shipped_python()
    except UnavailableError as error:
        pytest.skip(f"UPGRADES OF THE PACKAGE ARE NOT TESTED: {error}")
    output, tree = tmp_path_factory.mktemp("packages"), tmp_path_factory.mktemp("tree")
    debian_package.fill(tree, architectures.native())
    debian_package.pack(tree, VERSION, output, architectures.native(), level=1)
    shutil.rmtree(tree)
    copy_released_package(PREVIOUS, output)
    return output


@pytest.fixture
def boot(packages: Path, tmp_path: Path) -> Iterator[Callable[[int], DockerHost]]:
    """Boots a numbered host with Docker and Compose, which has the package files, but no weavenet."""
    try:
        root = debian_root.root("bookworm", DEBIAN_PACKAGES)
        shutil.copy(debian_root.compose(), packages)
    except UnavailableError as error:
        pytest.skip(f"UPGRADES OF THE PACKAGE ARE NOT TESTED: {error}")

    def start(number: int) -> DockerHost:
        (directory := tmp_path / str(number) / "nothing").mkdir(parents=True)
        host = DebianHost(root, directory, directory.parent, packages)
        host.name += f"h{number}"
        stack.enter_context(host)
        host("rm", "/usr/local/bin/weave")
        host("install", "-D", f"/{debian_root.INSTALLED}", "/var/lib/dpkg/status")
        host("install", "-Dt", "/usr/libexec/docker/cli-plugins", f"{PRODUCT}/docker-compose")
        return host

    with ExitStack() as stack:
        yield start


def shell(host: DockerHost, script: str, data: str = "") -> str:
    return host("sh", "-ec", script, data=data.encode())


def dpkg_command(version: str) -> str:
    return f"dpkg --install {PRODUCT}/weavenet_{version}_*.deb 2>&1"


def install_package(host: DockerHost, version: str) -> str:
    """Unpack a release, and replace the agent. That takes minutes on a busy machine."""
    result = host.try_run("sh", "-ec", dpkg_command(version), timeout_s=BOOT_TIMEOUT_S)
    assert result.returncode == 0, f"{host.name}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def connect_to_a_lan(hosts: Sequence[DockerHost]) -> None:
    """Give host N the address 198.18.9.N. The switch is in a namespace of its own, away from Docker's firewall."""
    shell(hosts[0], "ip netns add switch; ip -n switch link add lan up type bridge")
    for number, host in enumerate(hosts, 1):
        link = f"link add to{number} netns {hosts[0].pid} type veth peer name eth0 netns {host.pid}"
        subprocess.run(("ip", *link.split()), check=True)
        shell(hosts[0], f"ip link set to{number} netns switch; ip -n switch link set to{number} up master lan")
        shell(host, f"ip address add 198.18.9.{number}/24 dev eth0; ip link set eth0 up")


def start_the_shop(server: DockerHost, client: DockerHost) -> None:
    """Run a locked network with a password: a database on one host, and its client and a guest on the other."""
    token = server("weave", "launch", "--secure").partition("--join ")[2].split()[0].strip("'").partition("@")[0]
    client("weave", "launch", "--join", f"{token}@198.18.9.1")
    for host in (server, client):
        eventually(lambda host=host: "established encrypted" in host("weave", "status", "connections"))
    server("weave", "lock")
    placement = f"{server.name}=db {client.name}=web,guest"
    for host in (server, client):
        script = f"mkdir /var/lib/shop; cd /var/lib/shop; cat >compose.yaml; weave compose-up {placement}"
        shell(host, script, json.dumps(PROJECT))
    server("docker", "exec", "shop-db-1", "sh", "-c", "echo teapot >/data/order")
    shell(client, "weave policy apply -", POLICY)
    client("weave", "service", "export", "orders", "8080", "--to", "db:80", "--network", "shop_default")
    eventually(lambda: server.succeeds("busybox", "wget", "-qO-", EXPORTED_ORDER))
    eventually(lambda: not client.succeeds("docker", "exec", "shop-guest-1", "ping", "-c1", "-W1", "db"))


def state_of(hosts: Sequence[DockerHost]) -> list[object]:
    """Return what must not change, as each host reports it."""
    state: list[object] = []
    for host in hosts:
        members = json.loads(host("weave", "ls", "--json"))
        claims = json.loads(host("busybox", "wget", "-qO-", "http://127.0.0.1:6784/projects/data"))["Claims"]
        state += [
            [(it["Name"], it["State"], it["Locked"], it["AdmittedBy"], it["Containers"]) for it in members],
            [(it["Service"], it["Host"], it["InForce"], it["Used"]) for it in claims],
            shell(host, f"weave policy ls; weave service ls; weave status dns; {RUNS}"),
        ]
    return state


def namespace_of(host: DockerHost, container: str) -> str:
    pid = host("docker", "inspect", "--format={{.State.Pid}}", container)
    return f"/proc/{host.pid}/root/proc/{pid}/ns/net"


def test_two_hosts_go_to_this_version_and_back_and_lose_nothing(boot: Callable[[int], DockerHost]) -> None:
    hosts = server, client = [boot(number) for number in (1, 2)]
    connect_to_a_lan(hosts)
    for host in hosts:
        install_package(host, PREVIOUS_VERSION)
    start_the_shop(server, client)
    eventually(lambda: all("2 of 2" in host("weave", "policy", "ls") for host in hosts))
    eventually(lambda: "shop_data" in str(state_of([client])[1]))
    repeated_runs = {host: shell(host, COMPOSE_UP) for host in hosts}
    assert all("shop is unchanged" in output for output in repeated_runs.values())
    before = state_of(hosts)

    database = client("weave", "dns-lookup", "db.shop_default")
    web, guest = namespace_of(client, "shop-web-1"), namespace_of(client, "shop-guest-1")
    allowed, denied = Pings(web, database, interval_s=0.01), Pings(guest, database, interval_s=0.01)
    lookups = Lookups(web, DOCKERS_RESOLVER, "db")
    with ExitStack() as stack:
        for stream in (allowed, denied, lookups):
            stream.begin()
            stack.callback(stream.end)
        for old, new in ((PREVIOUS_VERSION, VERSION), (VERSION, PREVIOUS_VERSION)):
            for host in hosts:
                output = install_package(host, new)
                assert f"{old} -> {new}; 1 of 1 connections are back" in output
                assert "Traceback" not in output
                assert shell(host, PYTHON_OF_AGENT) == PYTHONS[new]
                assert server("busybox", "wget", "-qO-", EXPORTED_ORDER) == "teapot"
                assert client("docker", "exec", "shop-web-1", "wget", "-qO-", "http://db/order") == "teapot"
                assert shell(host, COMPOSE_UP) == repeated_runs[host]
            eventually(lambda: state_of(hosts) == before)
            assert all(json.loads(host("weave", "report"))["Weavenet"]["Alarms"] == [] for host in hosts)
    assert (allowed.lost, denied.lost, list(lookups.outcomes)) == (0, denied.sent, [database])
    assert min(allowed.sent, lookups.outcomes.total()) > 100
    assert server("docker", "exec", "shop-db-1", "cat", "/data/order") == "teapot"
    for host in hosts:
        assert "Traceback" not in host("cat", "/run/weave/weave.log")


@pytest.mark.nightly("a host that skips a release")
def test_package_refuses_to_skip_a_release_and_its_step_works(
    boot: Callable[[int], DockerHost], packages: Path
) -> None:
    copy_released_package(TOO_OLD, packages)
    host = boot(1)
    install_package(host, TOO_OLD_VERSION)
    shell(host, "weave launch --ipalloc-init consensus=1")
    address, agent = host("weave", "expose"), shell(host, AGENT)

    refused = host.try_run("sh", "-c", dpkg_command(VERSION))
    assert refused.returncode == 1
    assert f"First upgrade this host and all others to {PREVIOUS_VERSION}" in refused.stdout
    assert "Traceback" not in refused.stdout
    status = host("dpkg-query", "--show", "--showformat=${Status} ${Version}", "weavenet")
    assert status == f"install ok installed {TOO_OLD_VERSION}"
    assert shell(host, "dpkg --audit weavenet; dpkg --verify weavenet") == ""
    assert shell(host, AGENT) == agent
    assert host("weave", "version").count(TOO_OLD_VERSION) == 2

    for version in (PREVIOUS_VERSION, VERSION):
        assert f" -> {version};" in install_package(host, version)
    assert address in host("weave", "ps", "weave:expose")
