"""Tests that machines on a plain port of the bridge, or behind a linked bridge, get the same NAT as containers."""

import socket
from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import Listener, NatRules, Services
from core.kernel.objects import Verb
from core.kernel.policy_objects import ANY_CLASS, NO_SET, EgressFirewall, EgressRules, PolicyChange, PolicyPort, SetId
from datapath.firewall import nftables
from tests.kernel.bystander import Bystander
from tests.kernel.datapath_world import Namespace, ip
from tests.kernel.kube_proxy_rules import MASQUERADE
from tests.kernel.policy_world import TCP, rule
from tests.kernel.services_world import GATEWAY, RANGE, World, exchange
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
LOCAL, REMOTE, GUEST = "10.32.0.1", "10.32.0.2", "10.32.0.50"
ROUTED_CLIENT = "192.168.9.2"
"""An address outside the overlay, for which the container `LOCAL` is the router."""
PORTS = {LOCAL: 7001, REMOTE: 7002, GUEST: 7003}
"""The ports of the services at `GATEWAY`, by endpoint."""
IMPORT_PORT = 7004
"""The port of a service that only the overlay may use."""
PROTOCOLS = ("tcp", "udp")


class GuestWorld(World):
    """Host A is exposed, filters bridged frames, and has a guest that is no container.

    With `rp_filter`, it also ignores ARP requests and packets on a linked bridge, which has no address.
    """

    def __init__(self, *, is_linked: bool, rp_filter: int = 0) -> None:
        super().__init__()
        settings = (
            "net.bridge.bridge-nf-call-iptables=1",
            *(f"net.ipv4.conf.{name}.rp_filter={rp_filter}" for name in ("all", "default")),
        )
        assert self.a.sh("sysctl", "-qw", *settings).returncode == 0
        self.nat_rules = NatRules("weave", (RANGE,), (RANGE,))
        self.a.execute(Verb.CHANGE, self.nat_rules)
        if is_linked:
            ip(self.a, "link add lan up mtu 1376 type bridge")
            assert self.a.run(lambda: self.a.driver.try_join("lan")) == ""
        self.guest = Namespace()
        self.a.containers.append(self.guest)
        bridge = "lan" if is_linked else "weave"
        ip(self.a, f"link add guest master {bridge} up mtu 1376 type veth peer name ethwe netns {self.guest.name}")
        ip(self.guest, f"address add {GUEST}/12 dev ethwe", "link set ethwe up", f"route add default via {GATEWAY}")
        self.servers = {LOCAL: self.containers[LOCAL], REMOTE: self.containers[REMOTE], GUEST: self.guest}
        for address, namespace in (*self.servers.items(), (self.server, self.far)):
            for protocol in PROTOCOLS:
                self.serve(namespace, address, 8000, protocol)
            assert self.guest.sh("ping", "-c1", "-w20", address).returncode == 0
        self.set_listeners(
            *(Listener(protocol, "", port, ((to, 8000),)) for to, port in PORTS.items() for protocol in PROTOCOLS),
            *(Listener(protocol, GATEWAY, IMPORT_PORT, ((self.server, 8000),)) for protocol in PROTOCOLS),
        )

    def converse(self, namespace: Namespace, address: str, port: int) -> list[tuple[str, str]]:
        """Return the server and the source that it sees, for two requests over each protocol."""
        responses = []
        for protocol in PROTOCOLS:
            with self.open(namespace, address, port, protocol) as sock:
                sock.settimeout(10)
                responses += [exchange(sock), exchange(sock)]
        return responses

    def set_neighbours(self, state: str) -> None:
        """A stale entry makes br_netfilter send translated frames through the bridge's egress."""
        assert self.a.sh("sysctl", "-qw", "net.ipv4.neigh.weave.delay_first_probe_time=600").returncode == 0
        for address in self.servers:
            assert self.a.sh("ping", "-c1", "-w30", address).returncode == 0
            ip(self.a, f"neighbour change {address} dev weave nud {state}")


@pytest.fixture(
    scope="module",
    params=[(False, 0), (True, 0), (True, 2)],
    ids=["plain port", "linked bridge", "linked bridge, rp_filter"],
)
def world(request: pytest.FixtureRequest) -> Iterator[GuestWorld]:
    created = GuestWorld(is_linked=request.param[0], rp_filter=request.param[1])
    yield created
    created.remove()


@pytest.mark.parametrize("state", ["reachable", "stale"])
@pytest.mark.parametrize("server", [LOCAL, REMOTE])
def test_guest_uses_a_service(world: GuestWorld, server: str, state: str) -> None:
    world.set_neighbours(state)
    assert world.converse(world.guest, GATEWAY, PORTS[server]) == [(server, GATEWAY)] * 4


@pytest.mark.parametrize("state", ["reachable", "stale"])
@pytest.mark.parametrize(("client", "source"), [(LOCAL, LOCAL), (REMOTE, GATEWAY)])
def test_guest_is_the_endpoint_of_a_service(world: GuestWorld, client: str, source: str, state: str) -> None:
    world.set_neighbours(state)
    assert world.converse(world.containers[client], GATEWAY, PORTS[GUEST]) == [(GUEST, source)] * 4


def test_kube_proxys_mark_does_not_reach_the_tunnel_on_a_flooded_frame(world: GuestWorld) -> None:
    script = f"""table ip watch {{ counter marked {{ }}
        chain marks {{ type nat hook prerouting priority -120; ip saddr {GUEST} mark set mark | {MASQUERADE}; }}
        chain outer {{ type filter hook output priority 0; meta mark & {MASQUERADE} != 0 counter name marked; }}; }}"""
    world.set_neighbours("reachable")
    ip(world.a, "link set vxlan-6784 type bridge_slave fdb_flush")
    assert world.a.sh("nft", script).returncode == 0
    try:
        assert world.query(world.guest, GATEWAY, PORTS[REMOTE], "udp") == (REMOTE, GATEWAY)
        assert "packets 0 " in world.a.sh("nft", "list", "counter", "ip", "watch", "marked").stdout
    finally:
        world.a.sh("nft", "delete", "table", "ip", "watch")


def test_guest_uses_an_import(world: GuestWorld) -> None:
    assert world.converse(world.guest, GATEWAY, IMPORT_PORT) == [(world.server, world.egress_ip)] * 4


def test_guest_and_the_outside_reach_each_other_through_masquerading(world: GuestWorld) -> None:
    assert world.converse(world.guest, world.server, 8000) == [(world.server, world.egress_ip)] * 4
    assert world.converse(world.out, world.ingress_ip, PORTS[GUEST]) == [(GUEST, GATEWAY)] * 4


def test_frames_that_are_only_bridged_keep_their_source(world: GuestWorld) -> None:
    router = world.containers[LOCAL]
    ip(router, f"address add {ROUTED_CLIENT}/32 dev lo", f"route add {GUEST} dev ethwe src {ROUTED_CLIENT}")
    ip(world.guest, f"route add {ROUTED_CLIENT} via {LOCAL}")
    try:
        assert world.converse(router, GUEST, 8000) == [(GUEST, ROUTED_CLIENT)] * 4
    finally:
        ip(router, f"address del {ROUTED_CLIENT}/32 dev lo")


def test_client_behind_a_guest_is_masqueraded_in_a_service(world: GuestWorld) -> None:
    client = "192.168.8.2"
    ip(world.guest, f"address add {client}/32 dev lo", f"route add {GATEWAY} dev ethwe src {client}")
    ip(world.a, f"route add {client} via {GUEST}")
    try:
        assert world.converse(world.guest, GATEWAY, PORTS[REMOTE]) == [(REMOTE, GATEWAY)] * 4
    finally:
        ip(world.guest, f"address del {client}/32 dev lo")


def test_host_is_masqueraded_if_it_sends_from_an_outside_address(world: GuestWorld) -> None:
    ip(world.a, f"route add {GUEST} dev weave src {world.ingress_ip}")
    try:
        assert world.converse(world.a, GUEST, 8000) == [(GUEST, GATEWAY)] * 4
    finally:
        ip(world.a, f"route del {GUEST} dev weave")


def test_packets_that_are_routed_from_outside_are_not_flooded(world: GuestWorld) -> None:
    world.set_neighbours("permanent")
    ip(world.a, "link set vxlan-6784 type bridge_slave fdb_flush")
    bystander = Bystander(world.guest.path)
    try:
        assert world.converse(world.out, world.ingress_ip, PORTS[REMOTE]) == [(REMOTE, GATEWAY)] * 4
        assert bystander.overheard() == []
    finally:
        bystander.close()


@pytest.mark.parametrize("parent", ["10.32.0.3", REMOTE], ids=["local container", "remote container"])
def test_endpoint_of_a_service_sends_first_after_it_has_migrated(parent: str) -> None:
    world = GuestWorld(is_linked=False)
    try:
        world.set_neighbours("reachable")
        world.set_listeners(Listener("udp", "", PORTS[GUEST], ((GUEST, 8001),)))
        server = world.guest.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        with server, world.open(world.containers[LOCAL], GATEWAY, PORTS[GUEST], "udp") as client:
            for sock in (server, client):
                sock.settimeout(10)
            server.bind(("", 8001))
            client.send(b"request")
            _, client_address = server.recvfrom(100)
            mac = world.guest.sh("ip", "-brief", "link", "show", "ethwe").stdout.split()[2]
            ip(world.guest, "link del ethwe")
            link = f"name ethwe address {mac} netns {world.guest.name}"
            ip(world.containers[parent], f"link add link ethwe {link} type macvlan")
            ip(world.guest, f"address add {GUEST}/12 dev ethwe", "link set ethwe up")
            server.sendto(b"response", client_address)
            # The connected client accepts it only from the service's address.
            assert client.recv(100) == b"response"
    finally:
        world.remove()


def test_rules_for_a_linked_bridge_exist_only_with_one_and_are_repaired() -> None:
    def has_table() -> bool:
        return (
            world.a.run(lambda: nftables.run("list", "tables")).replace("inet weave-edge", "").count("weave-edge") > 0
        )

    world = World()
    try:
        world.services = Services(())
        assert not has_table()
        ip(world.a, "link add lan up type bridge")
        assert world.a.run(lambda: world.a.driver.try_join("lan")) == ""
        for damage, family in (("flush", "bridge"), ("delete", "bridge"), ("delete", "arp")):
            assert world.nat_rules in world.a.observe()
            assert world.a.sh("nft", damage, "table", family, "weave-edge").returncode == 0
            assert world.nat_rules not in world.a.observe()
            world.repair()
        assert has_table()
        world.a.execute(Verb.REMOVE, world.nat_rules)
        assert world.a.run(lambda: world.a.driver.try_join("lan")) == ""
        assert not has_table()
    finally:
        world.remove()


def test_linked_bridge_answers_for_its_own_address_in_an_overlay_subnet() -> None:
    world = GuestWorld(is_linked=True)
    try:
        ip(world.a, "address add 10.32.0.60/32 dev lan")
        world.repair()
        assert world.a.sh("sysctl", "-qw", "net.ipv4.conf.weave.arp_ignore=1").returncode == 0
        assert world.guest.sh("ping", "-c1", "-w10", "10.32.0.60").returncode == 0
    finally:
        world.remove()


def test_connection_to_the_linked_bridges_own_address_is_tracked() -> None:
    """The host's firewall accepts only what conntrack knows, as most do."""
    world = GuestWorld(is_linked=True)
    try:
        ip(world.a, "address add 192.168.7.1/24 dev lan")
        ip(world.containers[LOCAL], "address add 192.168.7.2/24 dev ethwe")
        chain = "type filter hook input priority 0; ct state untracked drop;"
        assert world.a.sh("nft", f"table ip own {{ chain input {{ {chain} }}; }}").returncode == 0
        # Otherwise our bridge would answer the ARP request too.
        assert world.a.sh("sysctl", "-qw", "net.ipv4.conf.weave.arp_ignore=1").returncode == 0
        assert world.containers[LOCAL].sh("ping", "-c1", "-w10", "192.168.7.1").returncode == 0
    finally:
        world.remove()


def test_egress_policy_lets_a_container_find_a_guest_by_neighbour_discovery() -> None:
    own, guests = "fd00:32::1", "fd00:32::50"
    world = GuestWorld(is_linked=True)
    try:
        client = world.containers[LOCAL]
        assert world.a.sh("sysctl", "-qw", "net.bridge.bridge-nf-call-ip6tables=1").returncode == 0
        ip(world.guest, f"address add {guests}/64 dev ethwe nodad")
        world.serve(world.guest, guests, 8000)
        sources = ((LOCAL, SetId(7)), (own, SetId(7)))
        firewall = EgressFirewall((RANGE, "fd00:32::/64"), sources, (EgressRules(SetId(7), ()),))
        port = PolicyPort(client.name, "ethwe", "vethwepl0000001", NO_SET, SetId(7), (LOCAL, own))
        world.a.create(firewall, PolicyChange((rule(7, ANY_CLASS, TCP),), ()), port)
        eventually(lambda: world.query(client, guests, 8000) == (guests, own), "a connection to the guest")
    finally:
        world.remove()


@pytest.mark.parametrize("is_allowed", [True, False])
def test_egress_policy_holds_for_a_guest_that_is_reached_through_the_host(world: GuestWorld, is_allowed: bool) -> None:
    client = world.containers[LOCAL]
    port = PolicyPort(client.name, "ethwe", "vethwepl0000001", SetId(8), SetId(7), (LOCAL,))
    firewall = EgressFirewall((RANGE,), ((LOCAL, SetId(7)),), (EgressRules(SetId(7), ()),))
    rules = (rule(8, ANY_CLASS, TCP), *([rule(7, ANY_CLASS)] if is_allowed else []))
    world.a.create(firewall, PolicyChange(rules, ()), port)
    ip(client, f"route add {GUEST} via {GATEWAY}")
    try:
        targets = ((GATEWAY, PORTS[GUEST], "tcp"), (GATEWAY, PORTS[GUEST], "udp"), (GUEST, 8000, "tcp"))
        assert [world.query(client, *target)[0] for target in targets] == [GUEST if is_allowed else ""] * 3
        assert world.query(world.guest, GATEWAY, PORTS[LOCAL]) == (LOCAL, GATEWAY), "replies are allowed"
    finally:
        ip(client, f"route del {GUEST}")
        for item in (port, firewall):
            world.a.execute(Verb.REMOVE, item)
        world.a.create(PolicyChange((), rules))
