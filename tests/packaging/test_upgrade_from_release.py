"""Hosts of the previous release go to this one and back under traffic, and the package refuses to skip a release.

Each release's own code builds its package.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from core.version import VERSION
from tests.kernel.packets_each_ms import Pings
from tests.support import debian_root
from tests.support import download_cache as cache
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.feature_probes import can_reach_python_package_index
from tests.support.releases import PREVIOUS, ROOT, TOO_OLD, released_archive
from tests.support.root_host import PRODUCT
from tests.support.timeouts import BOOT_TIMEOUT_S

WHY_NOT = debian_root.why_none()
pytestmark = pytest.mark.skipif(bool(WHY_NOT), reason=f"UPGRADES OF THE PACKAGE ARE NOT TESTED: {WHY_NOT}")
RELEASES = {"0.16.0": TOO_OLD, "0.17.0": PREVIOUS}
BUILD = """
import sys, architectures, debian_package, image, pathlib
tree, wheels, output = map(pathlib.Path, sys.argv[1:])
debian_package.fill(tree, wheels, architectures.native())
debian_package.pack(tree, image.project_version(), output, architectures.native(), level=1)
"""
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
RUNS = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"
AGENT = "cat /run/weave/weave.pid"
Install = Callable[[DockerHost, str], str]


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the packages of this version and of `RELEASES`."""
    output, sources = tmp_path_factory.mktemp("packages"), [ROOT]
    for commit in RELEASES.values():
        sources.append(tmp_path_factory.mktemp(commit))
        subprocess.run(("tar", "-x", "-C", sources[-1]), input=released_archive(commit, "."), check=True)
    for source in sources:
        tree = tmp_path_factory.mktemp("tree") / "tree"
        command = (sys.executable, "-P", "-c", BUILD, tree, cache.folder() / "wheels", output)
        with cache.locked("wheels"):
            built = subprocess.run(command, env={**os.environ, "PYTHONPATH": f"{source}:{source}/packaging"})
        if built.returncode and not can_reach_python_package_index():
            pytest.skip("UPGRADES OF THE PACKAGE ARE NOT TESTED: its libraries cannot be downloaded")
        built.check_returncode()
    return output


@pytest.fixture
def boot(packages: Path, tmp_path: Path) -> Iterator[Callable[[int], DockerHost]]:
    """Boots a numbered host with the newest Docker, which has the package files, but no weavenet."""
    try:
        root = debian_root.newest_docker()
    except cache.UnavailableError as error:
        pytest.skip(f"UPGRADES OF THE PACKAGE ARE NOT TESTED: {error}")

    def start(number: int) -> DockerHost:
        (directory := tmp_path / str(number) / "nothing").mkdir(parents=True)
        host = DockerHost(root, directory, directory.parent, packages)
        host.name += f"h{number}"
        stack.enter_context(host)
        # The root has only some of Debian's essential packages.
        shell(host, "rm /usr/local/bin/weave; ln -s $(command -v busybox) /usr/local/bin/grep")
        host("install", "-D", f"/{debian_root.INSTALLED}", "/var/lib/dpkg/status")
        return host

    with ExitStack() as stack:
        yield start


def shell(host: DockerHost, script: str, data: str = "") -> str:
    return host("sh", "-ec", script, data=data.encode())


def dpkg_command(version: str) -> str:
    return f"dpkg --install {PRODUCT}/weavenet_{version}_*.deb 2>&1"


def install_package(host: DockerHost, version: str) -> str:
    """Unpack and compile a release, and replace the agent. That takes minutes on a busy machine."""
    result = host.try_run("sh", "-ec", dpkg_command(version), timeout_s=BOOT_TIMEOUT_S)
    assert result.returncode == 0, f"{host.name}: {result.stdout}{result.stderr}"
    return result.stdout.strip()


def install_beside(host: DockerHost, version: str) -> str:
    """Install a version in a directory of its own, as the install script does, and run `weave upgrade` by hand."""
    site = f"/opt/{version}/usr/lib/weavenet/lib/python3/site-packages"
    script = f"""dpkg-deb --extract {PRODUCT}/weavenet_{version}_*.deb /opt/{version}
        cat >/usr/local/bin/weave; chmod +x /usr/local/bin/weave
        [ ! -e /run/weave/weave.pid ] || weave upgrade"""
    return shell(host, script, f'#!/bin/sh\nPYTHONPATH={site} exec python3 -P -m adapters.command.cli "$@"\n')


def connect_to_a_lan(hosts: Sequence[DockerHost]) -> None:
    """Give host N the address 198.18.9.N. The switch is in a namespace of its own, away from Docker's firewall."""
    shell(hosts[0], "ip netns add switch; ip -n switch link add lan up type bridge")
    for number, host in enumerate(hosts, 1):
        link = f"link add to{number} netns {hosts[0].pid} type veth peer name eth0 netns {host.pid}"
        subprocess.run(("ip", *link.split()), check=True)
        shell(hosts[0], f"ip link set to{number} netns switch; ip -n switch link set to{number} up master lan")
        shell(host, f"ip address add 198.18.9.{number}/24 dev eth0; ip link set eth0 up")


def start_the_shop(hosts: Sequence[DockerHost]) -> None:
    """Run a locked network with a database on the first host, its client on the second, and a guest on the third."""
    token = hosts[0]("weave", "launch", "--secure").partition("--join ")[2].split()[0].strip("'").partition("@")[0]
    for host in hosts[1:]:
        host("weave", "launch", "--join", f"{token}@198.18.9.1")
    eventually(lambda: all(host("weave", "status", "connections").count("established") == 2 for host in hosts))
    hosts[0]("weave", "lock")
    placement = " ".join(f"{host.name}={service}" for host, service in zip(hosts, PROJECT["services"], strict=True))
    for host in hosts:
        script = f"mkdir /var/lib/shop; cd /var/lib/shop; cat >compose.yaml; weave compose-up {placement}"
        shell(host, script, json.dumps(PROJECT))
    hosts[0]("docker", "exec", "shop-db-1", "sh", "-c", "echo teapot >/data/order")
    shell(hosts[1], "weave policy apply -", POLICY)
    hosts[2]("weave", "service", "export", "orders", "8080", "--to", "db:80", "--network", "shop_default")
    eventually(lambda: hosts[1].succeeds("busybox", "wget", "-qO-", "http://198.18.9.3:8080/order"))
    eventually(lambda: not hosts[2].succeeds("docker", "exec", "shop-guest-1", "ping", "-c1", "-W1", "db"))


def state_of(hosts: Sequence[DockerHost]) -> list[object]:
    """Return what must not change, as each host reports it."""
    state: list[object] = []
    for host in hosts:
        members = json.loads(host("weave", "ls", "--json"))
        claims = json.loads(host("busybox", "wget", "-qO-", "http://127.0.0.1:6784/projects/data"))["Claims"]
        state += [
            [(it["Name"], it["State"], it["Locked"], it["AdmittedBy"], containers_of(it)) for it in members],
            [(it["Service"], it["Host"], it["InForce"], it["Used"]) for it in claims],
            # 0.17.0 prints a line only for the other mode.
            shell(host, f"weave policy ls; weave service ls | grep -v 'masquerades its'; weave status dns; {RUNS}"),
        ]
    return state


def containers_of(member: dict) -> list[dict]:
    """0.17.0 reports a host's own addresses as being on the network `weave`, whichever they are on."""
    return [it | {"Networks": []} if it["ID"] == "weave:expose" else it for it in member["Containers"]]


def pings_to_the_database(host: DockerHost, container: str) -> Pings:
    pid = host("docker", "inspect", "--format={{.State.Pid}}", container)
    address = host("weave", "dns-lookup", "db.shop_default")
    return Pings(f"/proc/{host.pid}/root/proc/{pid}/ns/net", address, interval_s=0.01)


@pytest.mark.parametrize(
    "install", [install_package, pytest.param(install_beside, marks=pytest.mark.nightly("the package does the same"))]
)
def test_three_hosts_go_to_this_version_and_back_and_lose_nothing(
    boot: Callable[[int], DockerHost], install: Install
) -> None:
    hosts = database, client, guest = [boot(number) for number in (1, 2, 3)]
    connect_to_a_lan(hosts)
    for host in hosts:
        install(host, "0.17.0")
    start_the_shop(hosts)
    eventually(lambda: all("3 of 3" in host("weave", "policy", "ls") for host in hosts))
    eventually(lambda: "shop_data" in str(state_of(hosts[2:])[1]))
    before = state_of(hosts)

    allowed, denied = pings_to_the_database(client, "shop-web-1"), pings_to_the_database(guest, "shop-guest-1")
    with ExitStack() as stack:
        for pings in (allowed, denied):
            pings.begin()
            stack.callback(pings.end)
        for old, new in (("0.17.0", VERSION), (VERSION, "0.17.0")):
            for host in hosts:
                output = install(host, new)
                assert f"{old} -> {new}; 2 of 2 connections are back" in output
                assert ("the export orders masquerades its clients" in output) == (new == VERSION)
                assert client("busybox", "wget", "-qO-", "http://198.18.9.3:8080/order") == "teapot"
                assert client("docker", "exec", "shop-web-1", "wget", "-qO-", "http://db/order") == "teapot"
                assert "note:" not in shell(host, "cd /var/lib/shop; weave compose-up 2>&1")
            eventually(lambda: state_of(hosts) == before)
            assert all(json.loads(host("weave", "report"))["Weavenet"]["Alarms"] == [] for host in hosts)
    assert (allowed.lost, denied.lost) == (0, denied.sent)
    assert allowed.sent > 100
    assert database("docker", "exec", "shop-db-1", "cat", "/data/order") == "teapot"


@pytest.mark.nightly("a host that skips a release")
def test_package_refuses_to_skip_a_release_and_its_step_works(boot: Callable[[int], DockerHost]) -> None:
    host = boot(1)
    install_package(host, "0.16.0")
    shell(host, "weave launch --ipalloc-init consensus=1")
    address, agent = host("weave", "expose"), shell(host, AGENT)

    refused = host.try_run("sh", "-c", dpkg_command(VERSION))
    assert refused.returncode == 1
    assert "First upgrade this host and all others to 0.17.0" in refused.stdout
    assert "Traceback" not in refused.stdout
    assert (
        host("dpkg-query", "--show", "--showformat=${Status} ${Version}", "weavenet") == "install ok installed 0.16.0"
    )
    assert shell(host, "dpkg --audit weavenet; dpkg --verify weavenet") == ""
    assert shell(host, AGENT) == agent
    assert host("weave", "version").count("0.16.0") == 2

    for version in ("0.17.0", VERSION):
        assert f" -> {version};" in install_package(host, version)
    assert address in host("weave", "ps", "weave:expose")
