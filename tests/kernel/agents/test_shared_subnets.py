"""Tests connections over a shared subnet with real agents, at two sites that use the same private range."""

import os
from collections.abc import Iterator

import pytest

from adapters.shared.agent_process import LOG
from adapters.tools.lab import kernel
from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import address, reaches, running_lab, transport
from tests.support.labs import HostTable, lab_file
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually, eventually_contains

pytestmark = NEEDS_PRIVILEGES
SERVER = "198.18.0.1"


def router(*hosts: str, uplink: str) -> HostTable:
    nat = "table ip nat { chain out { type nat hook postrouting priority 100; oifname to-V masquerade; }; }"
    setup = [
        "ip link add lan up type bridge && ip addr add 192.168.7.1/24 dev lan",
        *(f"ip addr flush dev to-{host} && ip link set to-{host} master lan" for host in hosts),
        f"sysctl -qw net.ipv4.ip_forward=1 && ip route add default via {uplink} && nft '{nat}'",
    ]
    return {"launch": False, "setup": setup}


def on_lan(site: str, number: int, *launch: str) -> HostTable:
    commands = (
        f"ip addr flush dev to-{site}",
        f"ip addr add 192.168.7.{number}/24 dev to-{site}",
        "ip route add default via 192.168.7.1",
    )
    return {"peers": [], "launch": launch, "setup": commands}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """A and B at home and C in an office have joined through V. X is a separate network with the same password, which
    is in the office and has the address of A."""
    hosts: dict[str, HostTable] = {
        "V": {"peers": []},
        "home": router("A", "B", uplink=SERVER),
        "office": router("C", "X", uplink="198.18.0.5"),
        "A": on_lan("home", 11, "--ipalloc-init", "observer", SERVER),
        "B": on_lan("home", 12, "--ipalloc-init", "observer", SERVER),
        "C": on_lan("office", 13, "--ipalloc-init", "observer", SERVER),
        "X": on_lan("office", 11),
    }
    links = [("V", "home"), ("V", "office"), ("home", "A"), ("home", "B"), ("office", "C"), ("office", "X")]
    launch = ("--password", "wfvAwt7sj", "--no-dns")
    text = lab_file(f"wns{os.getpid()}", hosts, launch=launch, links=links, attached=["V.v", "A.a", "B.b"])
    with running_lab(text) as running:
        yield running


def test_hosts_behind_one_nat_keep_their_traffic_on_the_lan(lab: Lab) -> None:
    eventually(lambda: transport(lab, "A", "B") and transport(lab, "B", "A"), "a direct link")
    lab.cut("V", "home")
    try:
        eventually(lambda: reaches(lab, "A.a", address(lab, "B", "b")), "traffic without the uplink")
    finally:
        lab.heal("V", "home")


def test_separate_network_at_the_address_of_a_peer_stays_separate(lab: Lab) -> None:
    log = kernel.directory(lab.file.name, "C") / "run" / LOG
    eventually_contains(log.read_text, "at 192.168.7.11:6783, but found")
    assert lab.run("X", "weave", "status", "connections").stdout == ""
    assert "(X)" not in lab.run("C", "weave", "status", "peers").stdout
    assert "(C)" not in lab.run("X", "weave", "status", "peers").stdout
    for command in (("status", "connections"), ("doctor",)):
        assert "192.168.7." not in lab.run("C", "weave", *command).stdout
