"""Tests connections that are DNATed in the host's IP stack by third-party rules, such as those of kube-proxy.

Replies must reach the client, and the server container must see the client's address.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from core.health.diagnostic import OK
from core.kernel.nat_objects import NatRules
from core.kernel.objects import SLEEVE, NextHop, Tap, Verb
from core.mesh.forwarding_state import TAP_NAME
from datapath.checks.diagnostics import Case, kernel_findings
from datapath.netns import run_in
from tests.kernel.datapath_world import MTU, PORT, Namespace, devices, sh
from tests.kernel.kube_proxy_rules import PORT as SERVICE_PORT
from tests.kernel.kube_proxy_rules import Service, by_iptables, by_nftables
from tests.kernel.services_world import GATE, GATE_SIX, RANGE, WAIT_S, World, said
from tests.kernel.sleeve_world import await_carrier
from tests.kernel.tap_relay import TapRelay

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root")
RANGE_SIX = "fd00:32::/64"
CALLER, ELSEWHERE, HERE = "10.32.0.1", "10.32.0.2", "10.32.0.3"
"""The containers. `CALLER` (the client) and `HERE` are on host A, which does the DNAT; `ELSEWHERE` is on B."""
OUTSIDE, OUTSIDE_SIX = "198.18.3.2", "fd00:9::2"
BIG = 5000
"""The size in bytes of a datagram that needs fragmentation."""
PROTOCOLS = ("tcp", "udp")


def six(address: str) -> str:
    """Return the IPv6 address of a container or of the external machine."""
    return OUTSIDE_SIX if address == OUTSIDE else f"fd00:32::{address[-1]}"


SERVICES = {address: Service(n, address) for n, address in enumerate((CALLER, ELSEWHERE, HERE, OUTSIDE), 1)}
SERVICES |= {six(address): Service(service.number, six(address)) for address, service in SERVICES.items()}
"""The services, keyed by endpoint address."""
EDGE = NatRules("weave", (RANGE, RANGE_SIX), (RANGE, RANGE_SIX))


@pytest.fixture(scope="module")
def made() -> Iterator[World]:
    world = World()
    try:
        world.a.execute(Verb.CHANGE, EDGE)
        for place, device, address in (
            (world.a, "to8", "fd00:8::1"),
            (world.out, "to1", "fd00:8::2"),
            (world.a, "to9", "fd00:9::1"),
            (world.far, "to1", OUTSIDE_SIX),
        ):
            sh("ip", "-n", place.name, "addr", "add", f"{address}/64", "dev", device, "nodad")
        for address, place in world.containers.items():
            sh("ip", "-n", place.name, "route", "add", "default", "via", GATE)
            sh("ip", "-n", place.name, "-6", "route", "add", "default", "via", GATE_SIX)
            for protocol in PROTOCOLS:
                world.serve(place, address, 8000, protocol)
                world.serve(place, six(address), 8000, protocol)
        for protocol in PROTOCOLS:
            world.serve(world.far, OUTSIDE, 8000, protocol)
            world.serve(world.far, OUTSIDE_SIX, 8000, protocol)
        yield world
    finally:
        world.remove()


def load(place: Namespace, script: str, *words: str) -> None:
    """Run a program in a namespace with a script on its stdin."""
    command = ("nsenter", f"--net={place.path}", *words)
    done = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}: {done.stderr}"


@pytest.fixture(params=["nftables", "iptables"], scope="module")
def translating(made: World, request: pytest.FixtureRequest) -> Iterator[World]:
    """Host A with kube-proxy's rules."""
    families = tuple(tuple(item for item in SERVICES.values() if item.is_ipv6 == is_ipv6) for is_ipv6 in (False, True))
    if request.param == "nftables":
        load(made.a, "".join(map(by_nftables, families)), "nft", "-f", "-")
    else:
        for program, services in zip(("iptables", "ip6tables"), families, strict=True):
            load(made.a, by_iptables(services), f"{program}-nft-restore", "--noflush")
    yield made
    for family in ("ip", "ip6"):
        made.a.sh("nft", "delete", "table", family, "kube-proxy" if request.param == "nftables" else "nat")


@pytest.fixture(params=["0", "1"], ids=["routed", "filtered"])
def world(translating: World, request: pytest.FixtureRequest) -> World:
    """Host A with `bridge-nf-call-iptables` off and on."""
    for name in ("iptables", "ip6tables"):
        assert translating.a.sh("sysctl", "-qw", f"net.bridge.bridge-nf-call-{name}={request.param}").returncode == 0
    return translating


def calls(world: World, place: Namespace, targets: dict[str, tuple[str, int]]) -> dict[Any, tuple[str, str]]:
    """Connect to each target over TCP and UDP, and return the server's address and the source that it sees."""
    return {
        (endpoint, protocol): world.ask(place, address, port, protocol)
        for endpoint, (address, port) in targets.items()
        for protocol in PROTOCOLS
    }


def by_protocol(answers: dict[str, str]) -> dict[Any, tuple[str, str]]:
    return {(endpoint, protocol): (endpoint, who) for endpoint, who in answers.items() for protocol in PROTOCOLS}


def test_cluster_ip_keeps_the_client_address_except_for_hairpin_and_egress(world: World) -> None:
    seen = {
        CALLER: GATE,
        ELSEWHERE: CALLER,
        HERE: CALLER,
        OUTSIDE: world.back_door,
        six(CALLER): GATE_SIX,
        six(ELSEWHERE): six(CALLER),
        six(HERE): six(CALLER),
        OUTSIDE_SIX: "fd00:9::1",
    }
    targets = {endpoint: (SERVICES[endpoint].address, SERVICE_PORT) for endpoint in seen}
    assert calls(world, world.containers[CALLER], targets) == by_protocol(seen)


def test_node_port_forwards_external_clients_to_local_and_remote_endpoints(world: World) -> None:
    seen = {CALLER: GATE, ELSEWHERE: GATE, six(CALLER): GATE_SIX, six(ELSEWHERE): GATE_SIX}
    doors = {endpoint: "fd00:8::1" if ":" in endpoint else world.door for endpoint in seen}
    targets = {endpoint: (doors[endpoint], SERVICES[endpoint].node_port) for endpoint in seen}
    assert calls(world, world.out, targets) == by_protocol(seen)


def test_fragmented_replies_and_icmp_errors_return_through_dnat(world: World) -> None:
    place = world.containers[CALLER]
    for endpoint in (HERE, ELSEWHERE, six(HERE), six(ELSEWHERE)):
        with world.open(place, SERVICES[endpoint].address, SERVICE_PORT, "udp") as talk:
            for _ in range(2):
                assert said(talk, bytes(BIG)) == (endpoint, six(CALLER) if ":" in endpoint else CALLER)
        closed = f"[{endpoint}]:9" if ":" in endpoint else f"{endpoint}:9"
        family = "ip6" if ":" in endpoint else "ip"
        rule = f"meta l4proto udp {family} daddr {SERVICES[endpoint].address} dnat to {closed}"
        chain = f"type nat hook prerouting priority -110; {rule}"
        load(world.a, f"table {family} closed {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
        with (
            world.open(place, SERVICES[endpoint].address, SERVICE_PORT, "udp") as talk,
            pytest.raises(ConnectionRefusedError),
        ):
            said(talk)
        assert world.a.sh("nft", "delete", "table", family, "closed").returncode == 0


def test_translated_connection_survives_an_agent_restart(world: World) -> None:
    place = world.containers[CALLER]
    with contextlib.ExitStack() as stack:
        talks = {
            endpoint: stack.enter_context(world.open(place, SERVICES[endpoint].address, SERVICE_PORT))
            for endpoint in (HERE, ELSEWHERE)
        }
        for endpoint, talk in talks.items():
            assert said(talk) == (endpoint, CALLER)
        world.a.restart()
        assert set(devices(world.a.number)) <= set(world.a.observe())
        for endpoint, talk in talks.items():
            assert said(talk) == (endpoint, CALLER)


def test_replies_to_translated_connections_return_over_the_sleeve(world: World) -> None:
    for host in (world.a, world.b):
        host.create(Tap(TAP_NAME, MTU, PORT - 1))
    relay = TapRelay([world.a, world.b])
    try:
        for host in (world.a, world.b):
            await_carrier(host, TAP_NAME)
        for host, other in ((world.a, world.b), (world.b, world.a)):
            host.execute(Verb.CHANGE, NextHop(other.number, other.number, "198.18.1.9", PORT, SLEEVE))
        targets = {ELSEWHERE: (SERVICES[ELSEWHERE].address, SERVICE_PORT)}
        assert calls(world, world.containers[CALLER], targets) == by_protocol({ELSEWHERE: CALLER})
        assert relay.count
    finally:
        relay.close()
        for host, other, address in ((world.a, world.b, "198.18.1.2"), (world.b, world.a, "198.18.1.1")):
            host.execute(Verb.CHANGE, NextHop(other.number, other.number, address, PORT))


def test_host_sends_no_icmp_redirects_for_translated_connections(world: World) -> None:
    """A host that forwards a packet out of the interface that it arrived on may send an ICMP redirect."""
    place = world.containers[CALLER]
    for endpoint in (HERE, ELSEWHERE, six(HERE), six(ELSEWHERE)) * 2:
        who = six(CALLER) if ":" in endpoint else CALLER
        assert world.ask(place, SERVICES[endpoint].address, SERVICE_PORT) == (endpoint, who)
    lines = place.sh("cat", "/proc/net/snmp").stdout.splitlines()
    names, values = (line.split() for line in lines if line.startswith("Icmp:"))
    assert dict(zip(names, values, strict=True))["InRedirects"] == "0"


def test_source_port_used_for_a_service_can_be_reused_for_a_direct_flow(world: World) -> None:
    place = world.containers[CALLER]
    for endpoint in (HERE, ELSEWHERE):
        with world.open(place, SERVICES[endpoint].address, SERVICE_PORT, "udp") as talk:
            assert said(talk) == (endpoint, CALLER)
            port = talk.getsockname()[1]
        with run_in(place.path, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as talk:
            talk.settimeout(WAIT_S)
            talk.bind(("", port))
            talk.connect((endpoint, 8000))
            assert said(talk) == (endpoint, CALLER)


def test_client_on_another_host_is_masqueraded_and_gets_its_replies(world: World) -> None:
    ports = {7001: CALLER, 7002: ELSEWHERE, 7003: HERE}
    rules = "; ".join(f"ip daddr {GATE} tcp dport {port} dnat to {to}:8000" for port, to in ports.items())
    chain = f"type nat hook prerouting priority -110; {rules}"
    load(world.a, f"table ip published {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
    found = [world.ask(world.containers[ELSEWHERE], GATE, port) for port in ports]
    assert world.a.sh("nft", "delete", "table", "ip", "published").returncode == 0
    assert found == [(to, GATE) for to in ports.values()]


def test_no_masq_local_preserves_an_external_clients_address(world: World) -> None:
    """With `externalTrafficPolicy: Local`, kube-proxy also preserves the source address."""
    world.a.execute(Verb.CHANGE, replace(EDGE, local=("10.32.0.0-10.47.255.255",)))
    chain = f"type nat hook prerouting priority -110; ip daddr {world.door} tcp dport 7001 dnat to {HERE}:8000"
    load(world.a, f"table ip published {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
    found = world.ask(world.out, world.door, 7001)
    assert world.a.sh("nft", "delete", "table", "ip", "published").returncode == 0
    world.a.execute(Verb.CHANGE, EDGE)
    assert found == (HERE, world.client)


def test_doctor_and_metrics_count_translated_connections(world: World) -> None:
    place = world.containers[CALLER]
    assert world.ask(place, SERVICES[HERE].address, SERVICE_PORT) == (HERE, CALLER)
    known = world.a.run(world.a.driver.counters).translated_connections
    assert known
    case = Case("weave", PORT, MTU, 50, (RANGE,), (), has_password=False)
    findings = run_in(world.a.path, lambda: tuple(kernel_findings(case)))
    (found,) = (finding for finding in findings if finding.what == "translated connections")
    assert found.verdict == OK
    assert found.result.startswith(f"{known} ")


def test_path_mtu_discovery_works_for_translated_connections(world: World) -> None:
    for mtu, endpoints in (("1400", (ELSEWHERE, six(ELSEWHERE))), ("1500", ())):
        for place, device in ((world.a, "to2"), (world.b, "to1")):
            sh("ip", "-n", place.name, "link", "set", device, "mtu", mtu)
        for endpoint in endpoints:
            with world.open(world.containers[CALLER], SERVICES[endpoint].address, SERVICE_PORT) as talk:
                assert said(talk, bytes(BIG) + b"\n") == (endpoint, six(CALLER) if ":" in endpoint else CALLER)
