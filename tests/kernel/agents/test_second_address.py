"""Tests a host that is dialled at another address than the source of its route back, such as a floating IP address."""

from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import address, connection_line, pair, reaches, running_lab, wait_for_transport
from tests.kernel.packets_each_ms import Pings
from tests.support.feature_probes import kernel_version
from tests.support.labs import HostTable
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(kernel_version() < (5, 19), reason="eBPF cannot set the source address"),
]
FLOATING = "192.168.77.7"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    a = HostTable(peers=[], setup=[f"ip addr add {FLOATING}/32 dev to-B"])
    b = HostTable(peers=[], launch=[FLOATING], setup=[f"ip route add {FLOATING} dev to-A"])
    with running_lab(pair("--no-discovery", A=a, B=b)) as lab:
        wait_for_transport(lab, "fastdp")
        yield lab


def test_link_uses_the_fast_datapath(lab: Lab) -> None:
    assert f"{FLOATING}:6783" in connection_line(lab, "B", "A")
    assert FLOATING not in lab.run("A", "ip", "route", "get", lab.address("B", "A")).stdout
    eventually(lambda: reaches(lab, "A.a", address(lab, "B", "b")), "a path")
    assert reaches(lab, "B.b", address(lab, "A", "a"), "-s", "10000")


def test_next_agent_keeps_the_source_address(lab: Lab) -> None:
    eventually(lambda: reaches(lab, "A.a", address(lab, "B", "b")), "a path")
    flow = Pings(str(lab.namespace("A", "a").path), address(lab, "B", "b"))
    flow.begin()
    upgrade = lab.run("A", "weave", "upgrade", "--force")
    wait_for_transport(lab, "fastdp")
    flow.end()
    assert upgrade.returncode == 0, upgrade.stderr
    assert flow.sent > 100
    assert flow.lost == 0
