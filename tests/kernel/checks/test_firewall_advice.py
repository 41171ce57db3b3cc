"""Follows the firewall advice of `weave doctor`, and checks with real packets that it opens only what it names."""

import contextlib
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from core.health.diagnostic import OK
from core.kernel.nat_objects import Listener
from tests.kernel.agents import firewalld
from tests.kernel.checks.firewalled_host import ADDRESSES, DROPPED_S, PASSED_S, FirewalledHost
from tests.kernel.checks.rulesets import UFW, nft
from tests.kernel.datapath_world import Namespace
from tests.support.download_cache import UnavailableError
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not shutil.which("iptables-nft"), reason="iptables is not installed"),
]
HOST, CLIENT, BRIDGE, CONTAINER, _ = ADDRESSES[4]
DATABASE = "172.17.0.2"
PROGRAMS = ("iptables-nft", "iptables-legacy", "nft")


@dataclass(frozen=True, slots=True)
class Probe:
    """A request to an address and port, and the socket at which it arrives."""

    client: Namespace
    destination: tuple[str, int]
    server: Namespace
    server_port: int
    protocol: str = "tcp"

    def is_answered(self, timeout_s: float) -> bool:
        kind = socket.SOCK_STREAM if self.protocol == "tcp" else socket.SOCK_DGRAM
        with (
            self.server.run(lambda: socket.socket(type=kind)) as server,
            self.client.run(lambda: socket.socket(type=kind)) as client,
            contextlib.suppress(TimeoutError),
        ):
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.bind(("", self.server_port))
            for sock in (server, client):
                sock.settimeout(timeout_s)
            if self.protocol == "tcp":
                server.listen()
                client.connect(self.destination)
                server.accept()[0].close()
            else:
                client.sendto(b"?", self.destination)
                server.sendto(*server.recvfrom(1))
                client.recv(1)
            return True
        return False


@pytest.fixture
def host() -> Iterator[FirewalledHost]:
    with contextlib.ExitStack() as stack:
        host = FirewalledHost(stack, version=4, port=6783)
        host.run(f"""
            ip -n {host.container.name} route add default via {BRIDGE}
            ip -n {host.client.name} route add default via {HOST}""")
        yield host


@pytest.fixture
def database(host: FirewalledHost) -> Namespace:
    """A container on Docker's own bridge that publishes the ports 5432 and 8080, for TCP and UDP."""
    namespace = host.add_bridge("docker0", "172.17.0")
    host.run(f"""nft 'table ip docker {{ chain c {{ type nat hook prerouting priority -100;
        fib daddr type local meta l4proto {{ tcp, udp }} th dport {{ 5432, 8080 }} dnat to {DATABASE}:80; }}; }}'""")
    return namespace


def drop_all(program: str, hook: str) -> str:
    if program == "nft":
        return nft("", hook=f"{hook} priority 0")
    return f"{program} -w -N USER; {program} -w -A USER -j DROP; {program} -w -I {hook.upper()} -j USER"


def check_advice(host: FirewalledHost, firewall: str, subject: str, named: Probe, others: list[Probe]) -> None:
    """Check that the commands for `subject` open `named` and nothing else, and that the doctor then agrees."""
    probes = (named, *others)
    assert all(probe.is_answered(PASSED_S) for probe in probes)
    host.run(firewall)
    assert not any(probe.is_answered(DROPPED_S) for probe in probes)
    (blocked,) = (finding for finding in host.findings(knows_peer=True) if subject in finding.result)
    host.run(blocked.advice.partition("run: ")[2])
    assert [probe for probe in others if probe.is_answered(DROPPED_S)] == [], blocked.advice
    assert named.is_answered(PASSED_S), blocked.advice
    assert [finding.verdict for finding in host.findings(knows_peer=True) if subject in finding.result] == [OK]


@pytest.mark.parametrize("program", PROGRAMS)
@pytest.mark.parametrize(("protocol", "other"), [("tcp", "udp"), ("udp", "tcp")])
def test_advice_for_an_export_leaves_dockers_published_ports_closed(
    host: FirewalledHost, database: Namespace, program: str, protocol: str, other: str
) -> None:
    host.reconcile(Listener(protocol, "", 8080, ((CONTAINER, 80),)))
    export = Probe(host.client, (HOST, 8080), host.container, 80, protocol)
    published = [
        Probe(host.client, (HOST, 5432), database, 80, protocol),
        Probe(host.client, (HOST, 8080), database, 80, other),
    ]
    check_advice(host, drop_all(program, "forward"), "port 8080", export, published)


@pytest.mark.parametrize("program", PROGRAMS)
def test_advice_for_an_export_lets_its_icmp_errors_pass(host: FirewalledHost, program: str) -> None:
    host.reconcile(Listener("udp", "", 8080, ((CONTAINER, 80),)))
    export = Probe(host.client, (HOST, 8080), host.container, 80, "udp")
    check_advice(host, drop_all(program, "forward"), "port 8080", export, [])
    with host.client.run(lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
        client.settimeout(PASSED_S)
        client.connect(export.destination)
        client.send(b"?")
        with pytest.raises(ConnectionRefusedError):
            client.recv(1)


@pytest.mark.parametrize("program", PROGRAMS)
def test_advice_for_an_import_leaves_a_published_port_of_the_same_number_closed(
    host: FirewalledHost, database: Namespace, program: str
) -> None:
    host.reconcile(Listener("tcp", BRIDGE, 5432, ((CLIENT, 80),)))
    imported = Probe(host.container, (BRIDGE, 5432), host.client, 80)
    routes = ((host.client, HOST), (host.client, BRIDGE), (host.container, HOST))
    published = [Probe(client, (address, 5432), database, 80) for client, address in routes]
    check_advice(host, drop_all(program, "forward"), "port 5432", imported, published)


@pytest.mark.parametrize("program", [*PROGRAMS, "ufw"])
def test_advice_for_an_import_of_a_local_port_leaves_the_hosts_other_ports_closed(
    host: FirewalledHost, program: str, tmp_path: Path
) -> None:
    if program == "ufw":
        try:
            host.install_ufw(tmp_path)
        except UnavailableError as error:
            pytest.skip(str(error))
    host.reconcile(Listener("tcp", BRIDGE, 5432, ((HOST, 80),)))
    imported = Probe(host.container, (BRIDGE, 5432), host.namespace, 80)
    others = [
        Probe(host.container, (HOST, 22), host.namespace, 22),
        Probe(host.client, (HOST, 80), host.namespace, 80),
    ]
    check_advice(host, UFW if program == "ufw" else drop_all(program, "input"), "port 5432", imported, others)


@pytest.mark.parametrize("program", PROGRAMS)
def test_advice_for_the_gateway_bridge_keeps_dockers_networks_apart(
    host: FirewalledHost, database: Namespace, program: str
) -> None:
    container = host.add_bridge("docker_gwbridge", "172.18.0")
    outbound = Probe(container, (CLIENT, 80), host.client, 80)
    others = [Probe(container, (DATABASE, 80), database, 80), Probe(host.client, ("172.18.0.2", 80), container, 80)]
    check_advice(host, drop_all(program, "forward"), "from docker_gwbridge", outbound, others)


@pytest.mark.parametrize("program", PROGRAMS)
def test_advice_for_the_mesh_lets_no_other_port_reply(host: FirewalledHost, program: str) -> None:
    control, ssh = (Probe(host.client, (HOST, port), host.namespace, port) for port in (6783, 22))
    check_advice(host, drop_all(program, "output"), "TCP 6783", control, [ssh])


@pytest.mark.nightly("further firewalls")
def test_advice_for_firewalld_states_that_a_zone_also_opens_the_host(host: FirewalledHost, tmp_path: Path) -> None:
    host.add_bridge("docker_gwbridge", "172.18.0")
    try:
        host.start_firewalld(tmp_path)
    except firewalld.UnavailableError as error:
        pytest.skip(str(error))
    (blocked,) = (item for item in host.findings(knows_peer=True) if "from docker_gwbridge" in item.result)
    assert "every port of this host" in blocked.advice.partition("run: ")[0]


@pytest.mark.nightly("further firewalls")
def test_advice_for_a_service_that_firewalld_blocks_has_no_command(host: FirewalledHost, tmp_path: Path) -> None:
    host.reconcile(Listener("tcp", BRIDGE, 5432, ((HOST, 80),)))
    try:
        host.start_firewalld(tmp_path)
    except firewalld.UnavailableError as error:
        pytest.skip(str(error))
    # None of its zones blocks a service, because it accepts every connection with DNAT before them.
    host.run("nft insert rule inet firewalld filter_INPUT drop")
    (blocked,) = (item for item in host.findings(knows_peer=True) if "port 5432" in item.result)
    assert blocked.advice.startswith("change that rule")
