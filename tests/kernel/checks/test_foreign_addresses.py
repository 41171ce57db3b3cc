"""Tests that `weave doctor` reports a network manager's addresses and routes on internal devices, and nothing else."""

import os
from collections.abc import Iterator

import pytest

from core.health.diagnostic import ERROR, Finding
from datapath.checks.foreign_addresses import address_findings
from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    """An exposed host with both address families, and a container."""
    launch = (*consensus(1), "--ipalloc-range", "10.32.0.0/12,fd00:32::/64")
    with quiet_lab(lab_file(f"wnfa{os.getpid()}", "A", launch=launch, attached=("A.a",))) as lab:
        World(lab).weave("A", "expose")
        yield World(lab)


def findings(world: World) -> list[Finding]:
    return run_in(world.path("A"), lambda: list(address_findings(6784)))


@pytest.mark.parametrize(
    ("command", "symptom"),
    [
        ("address add 169.254.7.7/16 dev weave-names", "weave-names has the address 169.254.7.7/16,"),
        ("route add default dev weave-sleeve metric 9", "weave-sleeve has a route to 0.0.0.0/0,"),
        ("route add 192.0.2.0/24 dev vxlan-6784 table 7", "vxlan-6784 has a route to 192.0.2.0/24,"),
    ],
)
def test_foreign_address_or_route_is_an_error_until_the_advice_is_followed(
    world: World, command: str, symptom: str
) -> None:
    assert findings(world) == []
    world.run("A", "ip", *command.split())
    (finding,) = findings(world)
    assert (finding.verdict, symptom in finding.result, "ConnMan" in finding.advice) == (ERROR, True, True)
    assert symptom.split()[0] in world.try_to("A", "weave", "doctor").stdout
    world.run("A", "sh", "-ec", finding.advice.rpartition("run: ")[2])
    assert findings(world) == []
    world.run("A", "ping", "-c1", "-w20", world.address("A.a"))


def test_link_local_ipv6_address_is_not_reported(world: World) -> None:
    world.run("A", "sysctl", "-w", "net.ipv6.conf.weave-sleeve.disable_ipv6=0")
    world.run("A", "ip", "address", "add", "fe80::7/64", "dev", "weave-sleeve", "nodad")
    assert findings(world) == []
