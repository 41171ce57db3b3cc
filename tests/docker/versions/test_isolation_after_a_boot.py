"""Docker is the oracle for what a host routes: a neighbour reaches nothing more because weavenet runs there.

At a boot, `weave.service` starts before `docker.service`, and both may turn IP forwarding on.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.docker.versions.compose_directory import OLD_WEAVE, install_previous
from tests.docker.versions.docker_pair import address_of
from tests.docker.versions.isolation.sites import OUTSIDE, Internet, boot, internet
from tests.support.busybox import IMAGE
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
VARIANT = pytest.mark.nightly("a further variant")
LEAKY_RELEASE = "66d4c8972"
"""0.18.0."""
PORT = 9001
SERVER = ("--restart=always", "--stop-timeout=0", IMAGE, "httpd", "-f")


def open_paths(network: Internet, container: str) -> set[str]:
    """Return what the neighbours reach that send their packets through the host."""
    (site,) = network.sites
    site.lan.ip("route replace default via 192.168.1.1")
    network.outside.ip(*(f"route replace {cidr} via {site.public_address}" for cidr in ("192.168.1.0/24", container)))
    probes = {
        "the LAN from outside": (network.outside, site.lan_address),
        "outside from the LAN": (site.lan, OUTSIDE),
        "a container from outside": (network.outside, container),
        "a container from the LAN": (site.lan, container),
    }

    def is_open(name: str) -> bool:
        namespace, address = probes[name]
        return namespace.succeeds("ping", "-nc3", "-i0.2", "-w1", address)

    with ThreadPoolExecutor() as pool:
        return {name for name, result in zip(probes, pool.map(is_open, probes), strict=True) if result}


def leaks(network: Internet, release: str = "") -> Iterator[tuple[str, set[str]]]:
    """Yield what is open after each step, beyond what plain Docker opens. `release` replaces the checkout."""
    (site,), host = network.sites, network.hosts[0]
    weave = ("env", *OLD_WEAVE.split()) if release else ("weave",)

    def start() -> None:
        boot(network, site)
        if release:
            install_previous(host, release)

    def wait_for_export() -> None:
        eventually(
            lambda: network.outside.succeeds(
                "timeout", "1", "bash", "-c", f"echo >/dev/tcp/{site.public_address}/{PORT}"
            )
        )

    start()
    host.start_docker()
    host("docker", "run", "-d", "--name=db", *SERVER)
    container = address_of(host, "db", "bridge")
    oracle = open_paths(network, container)
    host(*weave, "launch")
    host("docker", "run", "-d", "--name=web", "--net=weave", *SERVER)
    host(*weave, "service", "export", "web", str(PORT), "--to=web:80")
    wait_for_export()
    yield "Docker starts first", open_paths(network, container) - oracle
    start()
    host(*weave, "launch", "--resume")
    eventually(lambda: host("cat", "/proc/sys/net/ipv4/ip_forward") != "0")
    yield "the agent starts alone", open_paths(network, container)
    host.start_docker()
    wait_for_export()
    eventually(lambda: host.running() == ["db", "web"])
    yield "the agent starts first", open_paths(network, container) - oracle
    host("docker", "rm", "-f", "web")
    host(*weave, "reset", "--force")
    yield "a reset", open_paths(network, container) - oracle
    host.stop_docker()
    host.start_docker()
    eventually(lambda: host.running() == ["db"])
    yield "Docker restarts", open_paths(network, container) - oracle


@pytest.mark.parametrize("docker", ["installed", pytest.param("newest", marks=VARIANT)])
def test_host_routes_no_more_than_with_docker_alone(docker: str, tmp_path: Path) -> None:
    with internet(docker, 1, tmp_path) as network:
        assert {step: paths for step, paths in leaks(network) if paths} == {}


@pytest.mark.nightly("it tests the comparison itself")
def test_comparison_finds_the_router_that_0_18_leaves(tmp_path: Path) -> None:
    with internet("installed", 1, tmp_path) as network:
        by_step = dict(leaks(network, LEAKY_RELEASE))
    assert by_step["Docker starts first"] == set()
    assert by_step["the agent starts first"] >= {"outside from the LAN", "a container from the LAN"}
    assert "the LAN from outside" in by_step["a reset"]
