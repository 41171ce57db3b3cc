"""Tests connections that are DNATed in the host's IP stack by third-party rules, such as those of kube-proxy.

Replies must reach the client, and the server container must see the client's address.
"""

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from core.health.diagnostic import OK
from core.kernel.nat_objects import NatRules
from core.kernel.objects import Verb
from datapath.checks.diagnostics import LaunchSettings, kernel_findings
from datapath.netns import run_in
from tests.kernel.datapath_world import MTU, PORT, Namespace, devices, ip, sh, snmp_counter
from tests.kernel.kube_proxy_rules import MASQUERADE, Service, by_iptables, by_nftables
from tests.kernel.kube_proxy_rules import PORT as SERVICE_PORT
from tests.kernel.services_world import GATEWAY, GATEWAY_IPV6, RANGE, WAIT_S, World, exchange
from tests.kernel.tap_relay import over_the_sleeve
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
RANGE_IPV6 = "fd00:32::/64"
CLIENT, REMOTE, LOCAL = "10.32.0.1", "10.32.0.2", "10.32.0.3"
"""The containers. `CLIENT` (the client) and `LOCAL` are on host A, which does the DNAT; `REMOTE` is on B."""
EXTERNAL, EXTERNAL_IPV6 = "198.18.3.2", "fd00:9::2"
BIG = 5000
"""The size in bytes of a datagram that needs fragmentation."""
PROTOCOLS = ("tcp", "udp")
OTHER_MARK = 0x20


def ipv6_of(address: str) -> str:
    """Return the IPv6 address of a container or of the external machine."""
    return EXTERNAL_IPV6 if address == EXTERNAL else f"fd00:32::{address[-1]}"


SERVICES = {address: Service(n, address) for n, address in enumerate((CLIENT, REMOTE, LOCAL, EXTERNAL), 1)}
SERVICES |= {ipv6_of(address): Service(service.number, ipv6_of(address)) for address, service in SERVICES.items()}
"""The services, keyed by endpoint address."""
NAT_RULES = NatRules("weave", (RANGE, RANGE_IPV6), (RANGE, RANGE_IPV6))


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    world = World()
    try:
        world.a.execute(Verb.CHANGE, NAT_RULES)
        for namespace, device, address in (
            (world.a, "to8", "fd00:8::1"),
            (world.out, "to1", "fd00:8::2"),
            (world.a, "to9", "fd00:9::1"),
            (world.far, "to1", EXTERNAL_IPV6),
        ):
            sh("ip", "-n", namespace.name, "addr", "add", f"{address}/64", "dev", device, "nodad")
        for address, namespace in world.containers.items():
            sh("ip", "-n", namespace.name, "route", "add", "default", "via", GATEWAY)
            sh("ip", "-n", namespace.name, "-6", "route", "add", "default", "via", GATEWAY_IPV6)
            for protocol in PROTOCOLS:
                world.serve(namespace, address, 8000, protocol)
                world.serve(namespace, ipv6_of(address), 8000, protocol)
        for protocol in PROTOCOLS:
            world.serve(world.far, EXTERNAL, 8000, protocol)
            world.serve(world.far, EXTERNAL_IPV6, 8000, protocol)
        yield world
    finally:
        world.remove()


def load(namespace: Namespace, script: str, *args: str) -> None:
    """Run a program in a namespace with a script on its stdin."""
    command = ("nsenter", f"--net={namespace.path}", *args)
    result = subprocess.run(command, input=script, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{args}: {result.stderr}"


@pytest.fixture(params=["nftables", "iptables"], scope="module")
def translating(shared_world: World, request: pytest.FixtureRequest) -> Iterator[World]:
    """Host A with kube-proxy's rules."""
    families = tuple(tuple(item for item in SERVICES.values() if item.is_ipv6 == is_ipv6) for is_ipv6 in (False, True))
    if request.param == "nftables":
        load(shared_world.a, "".join(map(by_nftables, families)), "nft", "-f", "-")
    else:
        for program, services in zip(("iptables", "ip6tables"), families, strict=True):
            load(shared_world.a, by_iptables(services), f"{program}-nft-restore", "--noflush")
    yield shared_world
    for family in ("ip", "ip6"):
        shared_world.a.sh("nft", "delete", "table", family, "kube-proxy" if request.param == "nftables" else "nat")


@pytest.fixture(params=["0", "1"], ids=["routed", "filtered"])
def world(translating: World, request: pytest.FixtureRequest) -> World:
    """Host A with `bridge-nf-call-iptables` off and on."""
    for name in ("iptables", "ip6tables"):
        assert translating.a.sh("sysctl", "-qw", f"net.bridge.bridge-nf-call-{name}={request.param}").returncode == 0
    return translating


def query_all(world: World, namespace: Namespace, targets: dict[str, tuple[str, int]]) -> dict[Any, tuple[str, str]]:
    """Connect to each target over TCP and UDP, and return the server's address and the source that it sees."""
    return {
        (endpoint, protocol): world.query(namespace, address, port, protocol)
        for endpoint, (address, port) in targets.items()
        for protocol in PROTOCOLS
    }


def by_protocol(source_by_endpoint: dict[str, str]) -> dict[Any, tuple[str, str]]:
    return {
        (endpoint, protocol): (endpoint, source)
        for endpoint, source in source_by_endpoint.items()
        for protocol in PROTOCOLS
    }


def test_cluster_ip_keeps_the_client_address_except_for_hairpin_and_egress(world: World) -> None:
    sources = {
        CLIENT: GATEWAY,
        REMOTE: CLIENT,
        LOCAL: CLIENT,
        EXTERNAL: world.egress_ip,
        ipv6_of(CLIENT): GATEWAY_IPV6,
        ipv6_of(REMOTE): ipv6_of(CLIENT),
        ipv6_of(LOCAL): ipv6_of(CLIENT),
        EXTERNAL_IPV6: "fd00:9::1",
    }
    targets = {endpoint: (SERVICES[endpoint].address, SERVICE_PORT) for endpoint in sources}
    assert query_all(world, world.containers[CLIENT], targets) == by_protocol(sources)


def test_node_port_forwards_external_clients_to_local_and_remote_endpoints(world: World) -> None:
    sources = {CLIENT: GATEWAY, REMOTE: GATEWAY, ipv6_of(CLIENT): GATEWAY_IPV6, ipv6_of(REMOTE): GATEWAY_IPV6}
    node_ips = {endpoint: "fd00:8::1" if ":" in endpoint else world.ingress_ip for endpoint in sources}
    targets = {endpoint: (node_ips[endpoint], SERVICES[endpoint].node_port) for endpoint in sources}
    assert query_all(world, world.out, targets) == by_protocol(sources)


def test_fragmented_replies_and_icmp_errors_return_through_dnat(world: World) -> None:
    namespace = world.containers[CLIENT]
    for endpoint in (LOCAL, REMOTE, ipv6_of(LOCAL), ipv6_of(REMOTE)):
        with world.open(namespace, SERVICES[endpoint].address, SERVICE_PORT, "udp") as sock:
            for _ in range(2):
                assert exchange(sock, bytes(BIG)) == (endpoint, ipv6_of(CLIENT) if ":" in endpoint else CLIENT)
        closed = f"[{endpoint}]:9" if ":" in endpoint else f"{endpoint}:9"
        family = "ip6" if ":" in endpoint else "ip"
        rule = f"meta l4proto udp {family} daddr {SERVICES[endpoint].address} dnat to {closed}"
        chain = f"type nat hook prerouting priority -110; {rule}"
        load(world.a, f"table {family} closed {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
        with (
            # Its conntrack entry outlasts this test, so the flow must not go to the port that later tests query.
            world.open(namespace, SERVICES[endpoint].address, SERVICE_PORT + 1, "udp") as sock,
            pytest.raises(ConnectionRefusedError),
        ):
            exchange(sock)
        assert world.a.sh("nft", "delete", "table", family, "closed").returncode == 0


def test_translated_connection_survives_an_agent_restart(world: World) -> None:
    namespace = world.containers[CLIENT]
    with contextlib.ExitStack() as stack:
        sockets = {
            endpoint: stack.enter_context(world.open(namespace, SERVICES[endpoint].address, SERVICE_PORT))
            for endpoint in (LOCAL, REMOTE)
        }
        for endpoint, sock in sockets.items():
            assert exchange(sock) == (endpoint, CLIENT)
        world.a.restart()
        assert set(devices(world.a.number)) <= set(world.a.observe())
        for endpoint, sock in sockets.items():
            assert exchange(sock) == (endpoint, CLIENT)


def test_replies_to_translated_connections_return_over_the_sleeve(world: World) -> None:
    with over_the_sleeve(world):
        targets = {REMOTE: (SERVICES[REMOTE].address, SERVICE_PORT)}
        assert query_all(world, world.containers[CLIENT], targets) == by_protocol({REMOTE: CLIENT})


def test_host_sends_no_icmp_redirects_for_translated_connections(world: World) -> None:
    """A host that forwards a packet out of the interface that it arrived on may send an ICMP redirect."""
    namespace = world.containers[CLIENT]
    for endpoint in (LOCAL, REMOTE, ipv6_of(LOCAL), ipv6_of(REMOTE)) * 2:
        source = ipv6_of(CLIENT) if ":" in endpoint else CLIENT
        assert world.query(namespace, SERVICES[endpoint].address, SERVICE_PORT) == (endpoint, source)
    assert snmp_counter(namespace, "Icmp", "InRedirects") == 0


def test_busy_client_of_one_service_is_refused_by_another(world: World) -> None:
    """Redirects that NAT discards would use up the host's rate limit for ICMP errors to that client."""
    namespace = world.containers[CLIENT]
    chain = "type filter hook forward priority 0; ip daddr 10.96.9.9 reject"
    load(world.a, f"table ip empty {{ chain forward {{ {chain}; }}; }}", "nft", "-f", "-")
    ip(world.a, f"route add 10.96.9.9 via {EXTERNAL}")
    redirects_before = snmp_counter(world.a, "Icmp", "OutRedirects")
    try:
        for _ in range(20):
            assert world.query(namespace, SERVICES[LOCAL].address, SERVICE_PORT, "udp") == (LOCAL, CLIENT)
        assert snmp_counter(world.a, "Icmp", "OutRedirects") == redirects_before
        with pytest.raises(ConnectionRefusedError):
            world.open(namespace, "10.96.9.9", SERVICE_PORT)
    finally:
        ip(world.a, "route del 10.96.9.9")
        world.a.sh("nft", "delete", "table", "ip", "empty")


def test_kube_proxys_mark_does_not_reach_the_tunnel_and_other_marks_do(world: World) -> None:
    """kube-proxy marks a connection to a node port, and would masquerade an outer packet with that mark."""
    counters = {"kube": f"meta mark & {MASQUERADE} != 0", "other": f"meta mark & {OTHER_MARK} != 0"}
    rules = "; ".join(f'udp dport {PORT} {match} counter name "{name}"' for name, match in counters.items())
    script = f"""table ip watch {{ counter kube {{ }}; counter other {{ }}
        chain marks {{ type filter hook prerouting priority 0; iifname to8 meta mark set meta mark | {OTHER_MARK}; }}
        chain outer {{ type filter hook output priority 0; {rules}; }}; }}"""
    load(world.a, script, "nft", "-f", "-")
    try:
        for protocol in PROTOCOLS:
            assert world.query(world.out, world.ingress_ip, SERVICES[REMOTE].node_port, protocol) == (REMOTE, GATEWAY)
        seen = {name: world.a.sh("nft", "list", "counter", "ip", "watch", name).stdout for name in counters}
    finally:
        world.a.sh("nft", "delete", "table", "ip", "watch")
    assert {name: "packets 0 " not in text for name, text in seen.items()} == {"kube": False, "other": True}


def test_source_port_used_for_a_service_can_be_reused_for_a_direct_flow(world: World) -> None:
    namespace = world.containers[CLIENT]
    for endpoint in (LOCAL, REMOTE):
        with world.open(namespace, SERVICES[endpoint].address, SERVICE_PORT, "udp") as sock:
            assert exchange(sock) == (endpoint, CLIENT)
            port = sock.getsockname()[1]
        with run_in(namespace.path, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
            sock.settimeout(WAIT_S)
            sock.bind(("", port))
            sock.connect((endpoint, 8000))
            assert exchange(sock) == (endpoint, CLIENT)


def test_address_that_has_moved_to_another_host_gets_direct_replies(world: World) -> None:
    floating, port = "10.32.0.77", 0
    for holder, target in ((CLIENT, (SERVICES[LOCAL].address, SERVICE_PORT)), (REMOTE, (LOCAL, 8000))):
        namespace = world.containers[holder]
        ip(namespace, f"address add {floating}/32 dev ethwe")
        ip(world.containers[LOCAL], f"neighbour replace {floating} lladdr 02:00:00:00:02:0{holder[-1]} dev ethwe")
        with namespace.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
            sock.settimeout(5 * WAIT_S)
            sock.bind((floating, port))
            sock.connect(target)
            assert exchange(sock) == (LOCAL, floating)
            port = sock.getsockname()[1]
        ip(namespace, f"address del {floating}/32 dev ethwe")


def test_client_on_another_host_is_masqueraded_and_gets_its_replies(world: World) -> None:
    ports = {7001: CLIENT, 7002: REMOTE, 7003: LOCAL}
    rules = "; ".join(f"ip daddr {GATEWAY} tcp dport {port} dnat to {to}:8000" for port, to in ports.items())
    chain = f"type nat hook prerouting priority -110; {rules}"
    load(world.a, f"table ip published {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
    responses = [world.query(world.containers[REMOTE], GATEWAY, port) for port in ports]
    assert world.a.sh("nft", "delete", "table", "ip", "published").returncode == 0
    assert responses == [(to, GATEWAY) for to in ports.values()]


def test_no_masq_local_preserves_an_external_clients_address(world: World) -> None:
    """With `externalTrafficPolicy: Local`, kube-proxy also preserves the source address."""
    world.a.execute(Verb.CHANGE, replace(NAT_RULES, local=("10.32.0.0-10.47.255.255",)))
    chain = f"type nat hook prerouting priority -110; ip daddr {world.ingress_ip} tcp dport 7001 dnat to {LOCAL}:8000"
    load(world.a, f"table ip published {{ chain pre {{ {chain}; }}; }}", "nft", "-f", "-")
    response = world.query(world.out, world.ingress_ip, 7001)
    assert world.a.sh("nft", "delete", "table", "ip", "published").returncode == 0
    world.a.execute(Verb.CHANGE, NAT_RULES)
    assert response == (LOCAL, world.client)


def test_doctor_and_metrics_count_open_connections(world: World) -> None:
    def established() -> int:
        return world.a.run(world.a.driver.counters).established_connections

    namespace = world.containers[CLIENT]
    before = established()
    case = LaunchSettings("weave", PORT, MTU, 50, (RANGE,), (), has_password=False)
    with world.open(namespace, SERVICES[LOCAL].address, SERVICE_PORT) as sock:
        assert exchange(sock) == (LOCAL, CLIENT)
        count = established()
        findings = run_in(world.a.path, lambda: tuple(kernel_findings(case)))
    assert count == before + 1
    eventually(lambda: established() == before, "the closed connection no longer counts")
    assert world.a.run(world.a.driver.counters).translated_connections
    (translated,) = (finding for finding in findings if finding.what == "translated connections")
    assert translated.verdict == OK
    assert translated.result.startswith(f"{count} ")


def test_path_mtu_discovery_works_for_translated_connections(world: World) -> None:
    for mtu, endpoints in (("1400", (REMOTE, ipv6_of(REMOTE))), ("1500", ())):
        for namespace, device in ((world.a, "to2"), (world.b, "to1")):
            sh("ip", "-n", namespace.name, "link", "set", device, "mtu", mtu)
        for endpoint in endpoints:
            with world.open(world.containers[CLIENT], SERVICES[endpoint].address, SERVICE_PORT) as sock:
                assert exchange(sock, bytes(BIG) + b"\n") == (endpoint, ipv6_of(CLIENT) if ":" in endpoint else CLIENT)
