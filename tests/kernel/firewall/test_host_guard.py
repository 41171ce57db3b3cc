"""Tests with real packets which sources on the overlay reach a host, its published ports and its LAN."""

import contextlib
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.nat_objects import Listener, NatRules, Services
from datapath.firewall import nat, overlay_firewall, services
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from tests.kernel.datapath_world import Namespace, ip, snmp_counter
from tests.kernel.firewall.commands import run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
DEFAULT, NAMED, OTHER, VPN_CLIENT = "10.32.0.2", "10.61.220.16", "10.2.0.2", "10.49.0.2"
OWN, LAN_MACHINE, PROGRAM = "192.168.7.11", "192.168.7.1", 2222
PUBLISHED, IMPORT, EXPORT = 9000, 8000, 8080
DOCKER = "br-0123456789ab"
PROBES = {
    "program": (OWN, PROGRAM),
    "published port": (OWN, PUBLISHED),
    "LAN": (LAN_MACHINE, PROGRAM),
    "import": (OWN, IMPORT),
    "export": (OWN, EXPORT),
}
EVERYTHING, ONLY_IMPORT = set(PROBES), {"import"}
FOR_SERVICES = NatRules("weave", (), (), closed=("10.32.0.0/12",), unexposed=("0.0.0.0/0", "::/0"))
EXPOSED = NatRules(
    "weave", ("10.32.0.0/12",), ("10.32.0.0/12",), guarded=("10.61.220.0/22",), unexposed=("10.2.0.0/24", "fe80::/10")
)
DNAT = f"""
    table ip others {{
        chain ports {{ type nat hook prerouting priority -100; udp dport {PUBLISHED} dnat to {LAN_MACHINE}:{PROGRAM}; }}
    }}
"""


class Site:
    """A host, a machine on its LAN, and one port of its bridge that has an address of each kind."""

    def __init__(self) -> None:
        self.host, self.lan, self.overlay = Namespace(), Namespace(), Namespace()
        ip(self.host, "link add weave up type bridge", "addr add 10.32.0.1/12 dev weave label weave:expose")
        ip(self.host, f"link add port master weave up type veth peer name ethwe netns {self.overlay.name}")
        ip(self.host, f"link add eth0 up type veth peer name eth0 netns {self.lan.name}", f"addr add {OWN}/24 dev eth0")
        ip(self.lan, "link set eth0 up", f"addr add {LAN_MACHINE}/24 dev eth0", f"route add default via {OWN}")
        ip(self.overlay, "link set ethwe up", f"addr add {DEFAULT}/12 dev ethwe", "route add default via 10.32.0.1")
        for address in (NAMED, OTHER, VPN_CLIENT):
            ip(self.overlay, f"addr add {address}/32 dev ethwe")
            ip(self.host, f"route add {address} dev weave")
        assert self.host.sh("nft", DNAT).returncode == 0
        targets = ((LAN_MACHINE, PROGRAM),)
        wanted = Services((Listener("udp", "", EXPORT, targets), Listener("udp", OWN, IMPORT, targets)))
        self.host.run(lambda: services.ensure(wanted, "weave", NftablesCache(), StaleUdpFlows()))

    def apply(self, rules: NatRules) -> None:
        self.host.run(lambda: nat.ensure(rules))
        assert self.host.run(nat.observe) == rules

    def turn_lan_into_docker_bridge(self) -> None:
        ip(self.host, f"link add {DOCKER} up type bridge", "addr flush dev eth0", f"link set eth0 master {DOCKER}")
        ip(self.host, f"addr add {OWN}/24 dev {DOCKER}")
        ip(self.lan, "neigh flush all")

    def reached_from(self, source: str) -> set[str]:
        """Return the probes that arrive. A ping to the LAN follows them on the same path."""
        names = set()
        with _udp(self.host, "", PROGRAM) as own, _udp(self.lan, "", PROGRAM) as behind:
            for name, destination in PROBES.items():
                with _udp(self.overlay, source, 0) as sender:
                    sender.sendto(name.encode(), destination)
            run(self.host, f"ping -c1 -W10 {DEFAULT}")
            run(self.host, f"ping -c1 -W10 {LAN_MACHINE}")
            for sock in (own, behind):
                sock.settimeout(0.1)
                with contextlib.suppress(TimeoutError):
                    while True:
                        names.add(sock.recv(100).decode())
        return names


def _udp(namespace: Namespace, address: str, port: int) -> socket.socket:
    sock = namespace.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    sock.bind((address, port))
    return sock


@pytest.fixture
def site() -> Iterator[Site]:
    created = Site()
    yield created
    for namespace in (created.host, created.lan, created.overlay):
        namespace.remove()


def test_host_with_addresses_only_for_services_admits_nobody(site: Site) -> None:
    site.apply(FOR_SERVICES)
    assert site.reached_from(DEFAULT) == {"import", "export"}
    assert [site.reached_from(source) for source in (NAMED, VPN_CLIENT)] == [ONLY_IMPORT] * 2


def test_named_network_in_which_the_host_serves_gets_no_export(site: Site) -> None:
    site.apply(replace(FOR_SERVICES, closed=("10.32.0.0/12", "10.61.220.0/22"), guarded=("10.61.220.0/22",)))
    assert site.reached_from(NAMED) == ONLY_IMPORT


def test_exposed_host_routes_from_dockers_bridges_only_through_dnat(site: Site) -> None:
    dnat = f"add rule ip others ports udp dport {PROGRAM + 1} dnat to {DEFAULT}:{PROGRAM}"
    assert site.host.sh("nft", dnat).returncode == 0
    site.apply(EXPOSED)
    with _udp(site.overlay, DEFAULT, PROGRAM) as server:
        server.settimeout(10)
        with _udp(site.lan, "", 0) as machine:
            machine.sendto(b"from the LAN", (DEFAULT, PROGRAM))
            assert server.recv(100) == b"from the LAN"
        site.turn_lan_into_docker_bridge()
        site.apply(EXPOSED)
        with _udp(site.lan, "", 0) as container:
            container.sendto(b"routed", (DEFAULT, PROGRAM))
            container.sendto(b"translated", (OWN, PROGRAM + 1))
            assert server.recv(100) == b"translated"


def test_exposed_host_routes_to_dockers_bridges_only_through_dnat(site: Site) -> None:
    site.apply(EXPOSED)
    site.turn_lan_into_docker_bridge()
    assert site.host.run(nat.observe) != EXPOSED
    site.apply(EXPOSED)
    assert site.reached_from(DEFAULT) == EVERYTHING - {"LAN"}


def test_exposed_host_refuses_other_subnets_but_no_external_source(site: Site) -> None:
    site.apply(EXPOSED)
    assert [site.reached_from(source) for source in (DEFAULT, VPN_CLIENT)] == [EVERYTHING] * 2
    assert [site.reached_from(source) for source in (NAMED, OTHER)] == [ONLY_IMPORT] * 2


def test_packet_that_belongs_to_no_connection_is_refused_too(site: Site) -> None:
    site.apply(EXPOSED)
    echo_reply = b"\0\0\xff\xff\0\0\0\0"
    with site.overlay.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)) as sock:
        sock.bind((NAMED, 0))
        for destination in (OWN, LAN_MACHINE):
            sock.sendto(echo_reply, (destination, 0))
    run(site.overlay, f"ping -c1 -W10 {LAN_MACHINE}")
    assert [snmp_counter(end, "Icmp", "InEchoReps") for end in (site.host, site.lan)] == [0, 0]


def test_neighbour_discovery_passes_so_that_the_host_reaches_ipv6_containers(site: Site) -> None:
    ip(site.host, "addr add fd00:32::1/64 dev weave nodad")
    ip(site.overlay, "addr add fd00:32::2/64 dev ethwe nodad")
    site.apply(replace(FOR_SERVICES, closed=("10.32.0.0/12", "fd00:32::/64")))
    run(site.host, "ping -c1 -W10 fd00:32::2")
    assert site.overlay.sh("ping", "-c1", "-W0.2", "fd00:32::1").returncode != 0


def test_kernel_without_fib_lookups_closes_published_ports_too(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overlay_firewall, "can_match_source", lambda: False)
    site.apply(EXPOSED)
    assert "fib" not in run(site.host, f"nft list table inet {nat.TABLE}")
    assert [site.reached_from(source) for source in (DEFAULT, NAMED, OTHER)] == [EVERYTHING, set(), set()]


@pytest.mark.parametrize(
    "commands",
    [
        ("addr add 192.0.2.1/32 dev weave",),
        ("link add br0 type bridge", "link add vethwebgbr0 master br0 type veth peer name vethweblbr0"),
    ],
    ids=["address", "linked bridge"],
)
def test_operator_opens_a_host_by_hand_but_not_to_named_networks(site: Site, commands: tuple[str, ...]) -> None:
    site.apply(EXPOSED)
    ip(site.host, *commands)
    assert site.host.run(nat.observe) != EXPOSED
    site.apply(EXPOSED)
    assert [site.reached_from(source) for source in (OTHER, NAMED)] == [EVERYTHING, ONLY_IMPORT]
    site.apply(FOR_SERVICES)
    assert site.reached_from(DEFAULT) == EVERYTHING


def test_address_added_by_hand_opens_its_own_named_network_until_it_is_removed(site: Site) -> None:
    ip(site.host, "addr add 10.61.220.1/22 dev weave")
    site.apply(EXPOSED)
    assert site.reached_from(NAMED) == EVERYTHING
    ip(site.host, "addr del 10.61.220.1/22 dev weave")
    assert site.host.run(nat.observe) != EXPOSED
    site.apply(EXPOSED)
    assert site.reached_from(NAMED) == ONLY_IMPORT


def test_address_added_by_hand_does_not_open_a_named_network_in_which_the_host_serves(site: Site) -> None:
    ip(site.host, "addr add 10.61.220.1/22 dev weave")
    site.apply(replace(EXPOSED, closed=EXPOSED.guarded))
    assert site.reached_from(NAMED) == ONLY_IMPORT


def test_any_subnets_are_read_back_and_a_saved_table_loads_without_the_bridge(site: Site) -> None:
    adjacent = tuple(sorted(f"10.48.{4 * number}.0/22" for number in range(64)))
    rules = replace(EXPOSED, guarded=adjacent, unexposed=("10.2.0.7/32", "10.2.0.8/31", "fd00::1/128"))
    site.apply(rules)
    saved = run(site.host, f"nft list table inet {nat.TABLE}")
    assert site.lan.sh("nft", saved).returncode == 0
    run(site.host, f"nft delete element inet {nat.TABLE} guarded4 {{ {adjacent[0]} }}")
    assert site.host.run(nat.observe) != rules
