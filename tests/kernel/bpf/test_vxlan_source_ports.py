"""VXLAN uses few source ports, so connections between containers cannot fill the host's conntrack table."""

import socket
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from datapath.checks import diagnostics
from datapath.firewall import conntrack
from datapath.netns import run_in
from tests.kernel.datapath_world import PORT, Host, Namespace, ipv6_underlay, pair
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
World = tuple[Host, Host, tuple[str, str]]
FLOWS = 600
PORTS_MIN, PORTS_MAX = 16, 64
"""The lower limit keeps flows spread over the queues of a NIC and over equal-cost paths."""
FIREWALL = f"""table inet theirs {{
    chain input {{
        type filter hook input priority 0; policy drop
        ct state established,related accept
        udp dport {PORT} ct state new accept
        meta l4proto ipv6-icmp accept
    }}
}}"""


@pytest.fixture
def world() -> Iterator[World]:
    a, b, addresses = pair()
    run(a, "nft", FIREWALL)
    yield a, b, addresses
    a.remove()
    b.remove()


def run(host: Namespace, *args: str) -> None:
    result = host.sh(*args)
    assert result.returncode == 0, result.stderr


def entries_for_flows(a: Host, b: Host) -> int:
    """Exchange a datagram in each of many flows; return by how many entries the conntrack table of A grows."""
    before = a.run(conntrack.usage)[0]
    with run_in(b.containers[0].path, lambda: socket.socket(type=socket.SOCK_DGRAM)) as server:
        server.bind(("10.32.0.2", 0))
        server.settimeout(10)
        for _ in range(FLOWS):
            with run_in(a.containers[0].path, lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
                client.settimeout(10)
                client.sendto(b"hello", server.getsockname())
                server.sendto(*server.recvfrom(16))
                assert client.recv(16) == b"hello"
    return a.run(conntrack.usage)[0] - before


@pytest.mark.parametrize("is_ipv6", [False, True], ids=["ipv4", "ipv6"])
def test_many_flows_leave_few_conntrack_entries_behind_a_stateful_firewall(world: World, is_ipv6: bool) -> None:
    a, b, _ = world
    with ipv6_underlay(*world) if is_ipv6 else nullcontext():
        assert PORTS_MIN <= entries_for_flows(a, b) <= 2 * PORTS_MAX


def test_doctor_warns_before_the_conntrack_table_is_full(
    world: World, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    a, b, _ = world
    count = entries_for_flows(a, b)
    assert a.run(lambda: list(diagnostics.conntrack_findings())) == []
    # The real limit belongs to the whole machine.
    (tmp_path / "max").write_text(str(count + 10))
    monkeypatch.setattr(conntrack, "COUNT_MAX", tmp_path / "max")
    (finding,) = a.run(lambda: list(diagnostics.conntrack_findings()))
    assert f"of at most {count + 10} entries" in finding.result
