"""Tests underlay problems: a path MTU black hole, a strict firewall, and the policy routing of a VPN."""

import asyncio
import os
import socket
from collections.abc import Iterator

import pytest

from adapters.agent.mesh import dial
from core.kernel.nat_objects import BridgeAddress
from datapath.checks.policy_routing import routing_findings
from tests.kernel.agents.transport_lab import reaches, rule, transport
from tests.kernel.datapath_world import Host, Namespace, devices, sh
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
PATH_MTU = 1280


@pytest.fixture
def exposed() -> Iterator[Host]:
    host = Host(1)
    host.create(*devices(host.number), BridgeAddress("weave", "10.32.0.1/12"), BridgeAddress("weave", "fd00:32::1/64"))
    sh("ip", "-n", host.name, "link", "add", "vpn", "up", "type", "bridge")
    yield host
    host.remove()


def test_hosts_join_and_carry_frames_by_tcp_behind_a_path_mtu_black_hole() -> None:
    with quiet_lab(lab_file(f"wnbh{os.getpid()}", "AB", launch=None, containers=("A.a", "B.b"))) as lab:
        world = World(lab)
        for host, other in ("AB", "BA"):
            # Each segment crosses the link as a packet of its own.
            world.run(host, "ip", "link", "set", f"to-{other}", "gso_max_segs", "1")
        with (
            rule(lab, "A", f"iifname to-B meta length > {PATH_MTU} drop; add rule ip test in meta l4proto udp drop"),
            rule(lab, "B", f"iifname to-A meta length > {PATH_MTU} drop; add rule ip test in meta l4proto udp drop"),
        ):
            world.weave("A", "launch", "--name", "7e:00:00:00:00:01", "--nickname", "A", "--docker-api=")
            lab.attach("A", "a")
            for number in range(20):
                world.weave("A", "dns-add", f"192.0.2.{number + 1}", "-h", f"{'long' * 15}{number}.weave.local")
            world.weave(
                "B", "launch", "--name", "7e:00:00:00:00:02", "--nickname", "B", "--docker-api=", lab.address("A", "B")
            )
            lab.attach("B", "b")
            eventually(lambda: transport(lab, "B", "A") == "stream")
            eventually(lambda: reaches(lab, "B.b", world.address("A.a"), "-s", "8000"))


@pytest.mark.parametrize(
    ("commands", "symptom"),
    [
        (
            "route add default dev vpn table 52; rule add pref 5270 lookup 52",
            "10.32.0.2 are routed via vpn instead of weave",
        ),
        ("route add 10.40.0.0/16 dev vpn table 52; rule add pref 900 lookup 52", "10.40.0.1 are routed via vpn"),
        ("rule add pref 900 to 10.33.0.0/16 prohibit", "10.33.0.1 are rejected"),
        ("-6 route add default dev vpn table 52; -6 rule add pref 5270 lookup 52", "fd00:32::2 are routed via vpn"),
    ],
)
def test_doctor_reports_diverting_routing_rules_and_its_fix_works(exposed: Host, commands: str, symptom: str) -> None:
    assert exposed.run(lambda: list(routing_findings("weave"))) == []
    for command in commands.split("; "):
        sh("ip", "-n", exposed.name, *command.split())
    (finding,) = exposed.run(lambda: list(routing_findings("weave")))
    assert symptom in finding.result
    assert exposed.sh(*finding.advice.rpartition("run: ")[2].split()).returncode == 0
    assert exposed.run(lambda: list(routing_findings("weave"))) == []


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_control_connection_passes_a_firewall_that_drops_small_segment_sizes(address: str) -> None:
    host = Namespace()
    try:
        sh("ip", "-n", host.name, "link", "set", "lo", "up")
        small = "tcp flags syn tcp option maxseg size 1-1219 reject with tcp reset"
        hardening = f"table inet hardening {{ chain input {{ type filter hook input priority 0; {small}; }}; }}"
        assert host.sh("nft", hardening).returncode == 0
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with host.run(lambda: socket.create_server((address, 0), family=family)) as server:
            port = server.getsockname()[1]
            with host.run(lambda: asyncio.run(dial.call(address, port))) as connection:
                assert connection.getpeername()[1] == port
    finally:
        host.remove()
