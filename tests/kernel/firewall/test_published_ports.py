"""Tests writing and reading back the nftables table of published ports. `tests/runtimes` sends traffic through it."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import Listener
from datapath.firewall.published_ports import PortsTable
from datapath.netns import run_in
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
LIST = ("nft", "list", "chain", "inet", "weave-ports", "output")
PORTS = (
    Listener("sctp", "", 9, (("10.32.0.7", 9),)),
    Listener("tcp", "", 8080, (("10.32.0.7", 80), ("fd00::7", 80))),
    Listener("tcp", "198.51.100.1", 8080, (("10.32.0.8", 80),)),
    Listener("udp", "::1", 53, (("fd00::7", 53),)),
)


@pytest.fixture
def netns() -> Iterator[str]:
    """A network namespace with a bridge `weave`."""
    name = f"wnports{os.getpid()}"
    subprocess.run(("ip", "netns", "add", name), check=True)
    subprocess.run(("ip", "-n", name, "link", "add", "weave", "type", "bridge"), check=True)
    yield f"/run/netns/{name}"
    subprocess.run(("ip", "netns", "delete", name), check=True)


def test_published_ports_are_read_back_and_restored_after_a_flush(netns: str) -> None:
    def changes() -> None:
        table = PortsTable("weave")
        assert table.observe() == ()
        for wanted in PORTS, PORTS[1:2], (), PORTS:
            table.ensure(wanted)
            assert PortsTable("weave").observe() == wanted
        for flush in "flush ruleset", "flush chain inet weave-ports output":
            subprocess.run(("nft", *flush.split()), check=True)
            table.ensure(PORTS)
            assert "dport map @ports4" in subprocess.run(LIST, capture_output=True, text=True, check=True).stdout

    run_in(netns, changes)
