"""Follows the notes of `weave compose-up` on connections that run through the host, with real Docker and packets."""

import re

import pytest

from tests.docker.versions.compose_directory import IDLE, Directory, on_both
from tests.docker.versions.compose_directory import launched as launched
from tests.docker.versions.compose_directory import pair as pair
from tests.docker.versions.docker_pair import Pair
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support.docker_host import eventually

GATEWAY = "host.docker.internal"


def server(port: int) -> dict:
    return IDLE | {"command": ["sh", "-c", f"echo hello >/index.html; exec busybox httpd -f -p {port} -h /"]}


def reaches(directory: Directory, service: str, address: str) -> bool:
    fetch = f"busybox timeout 2 busybox wget -qO- {address}"
    return directory.try_run(f"docker compose exec {service} {fetch}").stdout == "hello\n"


def advised_command(notes: str, client: str) -> str:
    (command,) = re.findall(rf"{client} (?:cannot reach|connects to) .* run '(weave service .*?)'", notes)
    return command


@pytest.mark.nightly("unit tests check this advice")
def test_advised_export_and_import_restore_the_connections_that_a_placement_cuts(pair: Pair) -> None:
    hub = server(8123) | {"network_mode": "host", "depends_on": ["broker"]}
    flows = IDLE | {"extra_hosts": [f"{GATEWAY}:host-gateway"], "environment": {"HUB": f"http://{GATEWAY}:8123"}}
    a, b = on_both(pair, "house", {"hub": hub, "flows": flows, "broker": server(80) | {"ports": ["1883:80"]}})
    assert "runs elsewhere" not in a("weave compose-up $A 2>&1")
    eventually(lambda: reaches(a, "hub", "localhost:1883") and reaches(a, "flows", f"{GATEWAY}:8123"))

    b("weave compose-up $A=hub $B")
    notes = a("weave compose-up $A=hub $B 2>&1")
    assert not reaches(a, "hub", "localhost:1883")
    assert not reaches(b, "flows", f"{GATEWAY}:8123")
    assert "weave service export NAME PORT --network house_default" in a.try_run("weave why house-hub-1").stdout

    (address,) = re.findall(r"inet (\S+)/", a("ip -4 address show eth0"))
    a(advised_command(notes, "hub"))
    a(advised_command(notes, "flows").replace("ADDRESS:PORT", f"{address}:8123"))
    eventually(lambda: reaches(a, "hub", "localhost:1883"), "the export")
    eventually(lambda: reaches(b, "flows", "house-hub:8123"), "the import")
    a("weave service rm house-broker-1883 house-hub")


@pytest.mark.nightly("unit tests check this advice")
def test_advised_option_returns_multicast_to_the_lan(pair: Pair) -> None:
    lan = {"driver": "macvlan", "driver_opts": {"parent": "eth0"}, "ipam": {"config": [{"subnet": "192.0.2.0/24"}]}}
    a = Directory(pair, 0, "lamps", {"hub": IDLE | {"networks": ["default", "lan"]}}, networks={"lan": lan})
    route = "docker compose exec hub ip route get 224.0.0.251"
    (option,) = re.findall(
        r"mDNS .* add (driver_opts: \{.*?\}) to these networks: default", a("weave compose-up $A 2>&1")
    )
    assert "src 192.0.2." not in a(route)

    a.write("compose.override.yaml", f"networks: {{default: {{{option}}}}}")
    assert "mDNS" not in a("weave compose-up 2>&1")
    assert "src 192.0.2." in a(route)
