"""Tests network policy enforcement in the kernel with real packets between containers, hosts and external machines."""

import functools
import select
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from core.kernel.objects import BroadcastTree, Done, NextHop, Refused, Unchanged, Verb
from core.kernel.plan import plan
from core.kernel.policy_objects import (
    CLOSED_SET,
    FINAL_DENIALS,
    NO_SET,
    BlockClass,
    ClassId,
    DropReason,
    EgressFirewall,
    EgressRule,
    PolicyChange,
    PolicyPort,
    PolicyRule,
    PolicyTables,
    SetId,
)
from core.kernel.scope import HOST_SCOPE, POLICY_SCOPE
from datapath.bpf import elf
from datapath.firewall import egress_policy
from datapath.monitor import Monitor
from datapath.netns import run_in
from tests.kernel.datapath_world import PORT, Namespace, endpoint, sh
from tests.kernel.packets_each_ms import Pings
from tests.kernel.policy_world import (
    DENY_ALL,
    FAR,
    ONE,
    PORTS,
    PROTOCOLS,
    TCP,
    THREE,
    TWO,
    UDP,
    Attempt,
    PolicyWorld,
    concurrently,
    gets_response,
    ipv6_of,
    rule,
)
from tests.kernel.services_world import GATEWAY
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

BIG = 5_000
"""The size in bytes of a datagram that needs fragmentation."""
FOUR = "10.32.0.4"
NODE_PORT = 30_000
"""The base of host A's node ports, which forward to containers."""
UPGRADES, SENT_MIN = 8, 100
DENIED_S = 0.3
"""How long to wait for replies that must not arrive."""
CLEAR_R0 = bytes([0xB7, 0, 0, 0, 0, 0, 0, 0])
"""The eBPF instruction `r0 = 0`."""
pytestmark = NEEDS_PRIVILEGES


@pytest.fixture(scope="module")
def world() -> Iterator[PolicyWorld]:
    world = PolicyWorld()
    try:
        yield world
    finally:
        world.remove()


def test_containers_that_no_policy_selects_reach_each_other(world: PolicyWorld) -> None:
    world.enforce({})
    pairs = [(one, other) for one in world.containers for other in world.containers if one != other]
    attempts = [
        (world.containers[one], convert(other), PORTS[0], protocol)
        for one, other in pairs
        for protocol in PROTOCOLS
        for convert in (str, ipv6_of)
    ]
    assert world.observed_sources(attempts) == [
        convert(one) for one, _ in pairs for _ in PROTOCOLS for convert in (str, ipv6_of)
    ]


def test_ingress_policy_allows_only_the_listed_peers_and_ports(world: PolicyWorld) -> None:
    world.enforce({TWO: (8, 0), THREE: (8, 0)}, rule(8, 1, TCP, 8000, 16))
    one, two, three = (world.containers[address] for address in (ONE, TWO, THREE))
    cases: dict[Attempt, str] = {}
    for target, namespace, other in ((TWO, two, three), (THREE, three, two)):
        for convert in (str, ipv6_of):
            cases[one, convert(target), 8000, "tcp"] = convert(ONE)
            cases[one, convert(target), 8001, "tcp"] = ""
            cases[one, convert(target), 8000, "udp"] = ""
            cases[other, convert(target), 8000, "tcp"] = ""
            # Its egress is unrestricted, and the replies are allowed in.
            cases[namespace, convert(ONE), 8000, "tcp"] = cases[namespace, convert(ONE), 8000, "udp"] = convert(target)
    assert world.observed_sources(cases) == list(cases.values())


@pytest.fixture(params=["0", "1"], ids=["routed", "filtered"])
def node(world: PolicyWorld, request: pytest.FixtureRequest) -> PolicyWorld:
    """Host A with services as on a Kubernetes node, with `bridge-nf-call-iptables` off and on."""
    for name in ("iptables", "ip6tables"):
        assert world.a.sh("sysctl", "-qw", f"net.bridge.bridge-nf-call-{name}={request.param}").returncode == 0
    return world


def test_policies_apply_to_connections_through_services(node: PolicyWorld) -> None:
    one, three = node.containers[ONE], node.containers[THREE]
    via_services = [
        (one, *node.service(convert(address)), protocol)
        for address in (TWO, THREE)
        for convert in (str, ipv6_of)
        for protocol in PROTOCOLS
    ]
    hairpin = (one, *node.service(ONE), "tcp")
    others = [(three, *node.service(TWO), "tcp"), (three, *node.service(FAR), "tcp")]
    node.enforce({TWO: (8, 0), THREE: (8, 0)}, rule(8, 1, TCP, 8000, 16))
    assert node.observed_sources([*via_services, hairpin, *others]) == [ONE, "", ipv6_of(ONE), ""] * 2 + [
        GATEWAY,
        "",
        THREE,
    ]
    # Now a policy selects the client: it reaches what its egress rules allow, and gets the replies.
    node.enforce({ONE: (7, 9)}, rule(9, 2, TCP, 8000, 16))
    assert node.observed_sources([*via_services, hairpin]) == [ONE, "", ipv6_of(ONE), ""] + [""] * 4 + [GATEWAY]


def test_ingress_policy_exempts_the_local_host_but_not_external_clients(node: PolicyWorld) -> None:
    node.enforce({ONE: (7, 0), TWO: (8, 0)}, rule(8, 5), BlockClass("198.18.3.0/24", ClassId(5)))
    one = node.containers[ONE]
    cases: dict[Attempt, str] = {
        # The host always reaches its own containers, which the kubelet's probes rely on.
        (node.a, ONE, 8000, "tcp"): GATEWAY,
        (node.a, TWO, 8000, "tcp"): "",
        (node.out, TWO, 8000, "tcp"): "",
        (node.far, TWO, 8000, "tcp"): FAR,
        (node.out, ONE, 8000, "udp"): "",
        (node.far, ONE, 8000, "udp"): "",
        # A node port masquerades to the host's address, but the client is not the host.
        (node.out, node.ingress_ip, NODE_PORT + 1, "tcp"): "",
        (node.out, node.ingress_ip, NODE_PORT + 2, "tcp"): "",
        (node.out, node.ingress_ip, NODE_PORT + 3, "tcp"): GATEWAY,
        (one, FAR, 8000, "tcp"): ONE,
        (one, FAR, 8000, "udp"): ONE,
        (one, GATEWAY, 8000, "tcp"): ONE,
    }
    assert node.observed_sources(cases) == list(cases.values())


def test_remote_container_is_not_mistaken_for_a_local_one_with_the_same_tag(node: PolicyWorld) -> None:
    """If hosts share a kernel, as kind's nodes do, a packet still carries the tag that the other host has set."""
    two = node.containers[TWO]
    attempts = [(two, node.underlay_ip, NODE_PORT + number, "tcp") for number in (1, 3)]
    # TWO's tag on B equals ONE's tag on A. The connections must not count as ONE's, to itself or to THREE.
    node.enforce({ONE: (7, 0), THREE: (8, 0)}, rule(8, 1))
    assert node.observed_sources(attempts) == ["", ""]
    # ONE's egress policy must not apply to other clients.
    node.enforce({ONE: (0, 7)})
    assert node.observed_sources(attempts) == [GATEWAY, GATEWAY]


def test_egress_policy_applies_to_traffic_routed_through_the_host(node: PolicyWorld) -> None:
    allowed = EgressRule(True, "198.18.3.0/24", TCP, 8000, 8000)
    node.enforce({ONE: (0, 9)}, rule(9, 2), outside={9: (allowed,)})
    one = node.containers[ONE]
    cases: dict[Attempt, str] = {
        (one, FAR, 8000, "tcp"): ONE,
        (one, *node.service(FAR), "tcp"): ONE,
        (one, FAR, 8001, "tcp"): "",
        (one, FAR, 8000, "udp"): "",
        (one, *node.service(FAR), "udp"): "",
        (one, node.client, 8000, "tcp"): "",
        # Replies and connections to the local host need no rule.
        (node.out, ONE, 8000, "tcp"): node.client,
        (node.out, ONE, 8000, "udp"): node.client,
        (one, GATEWAY, 8000, "tcp"): ONE,
    }
    assert node.observed_sources(cases) == list(cases.values())
    attempts = list(cases)
    assert node.a.sh("nft", "delete", "table", "inet", "weave-policy").returncode == 0
    assert node.observed_sources(
        [attempts[0], attempts[1], (one, *node.service(TWO), "tcp"), (one, TWO, 8000, "tcp")]
    ) == [
        "",
        "",
        "",
        ONE,
    ]
    assert node.a.execute(Verb.CREATE, node.egress_firewalls[node.a]) == Done()
    assert [item for item in node.a.observe() if isinstance(item, EgressFirewall)] == [node.egress_firewalls[node.a]]
    assert node.observed_sources(attempts[:2]) == [ONE, ONE]


@pytest.mark.parametrize("is_identified", [False, True])
def test_final_denial_needs_neither_the_table_nor_the_mark(node: PolicyWorld, is_identified: bool) -> None:
    attempts: list[Attempt] = [(node.containers[ONE], GATEWAY, 8000, protocol) for protocol in ("tcp", "udp")]
    node.enforce({ONE: (0, 9)})
    assert node.observed_sources(attempts) == [ONE, ONE], "a pod reaches its node"
    if is_identified:
        node.enforce({ONE: (0, 9)}, PolicyRule(SetId(9), FINAL_DENIALS, 0, 0, 0, is_allowed=True))
    else:
        node.enforce({})
        node.apply(node.a, node.port(ONE, CLOSED_SET, CLOSED_SET))
    assert node.observed_sources(attempts) == ["", ""]


def test_deleted_routing_rule_is_detected_and_repaired(node: PolicyWorld) -> None:
    node.enforce({ONE: (0, 9)}, rule(9, 2))
    monitor = node.a.run(Monitor)
    assert node.a.sh("ip", "rule", "add", "pref", "51", "blackhole").returncode == 0
    assert node.a.sh("ip", "rule", "del", "pref", "51").returncode == 0
    assert select.select([monitor], [], [], 1)[0]
    assert not monitor.read(), "a foreign rule must be ignored"
    assert node.a.sh("ip", "rule", "del", "pref", str(egress_policy.PREFERENCE)).returncode == 0
    assert select.select([monitor], [], [], 1)[0]
    assert monitor.read() == HOST_SCOPE
    monitor.close()
    assert node.a.execute(Verb.CREATE, node.egress_firewalls[node.a]) == Done()
    assert node.a.run(egress_policy.has_routing_rule)


def test_policies_handle_port_ranges_fragments_and_icmp(world: PolicyWorld) -> None:
    one = world.containers[ONE]
    # Allow UDP ports 8000 to 8001 from any source.
    world.enforce({TWO: (8, 0), THREE: (8, 0)}, rule(8, 0, UDP, 8000, 15))
    targets = [convert(address) for address in (TWO, THREE) for convert in (str, ipv6_of)]
    assert (
        world.observed_sources([(one, address, port, "udp") for address in targets for port in PORTS])
        == [ONE, ONE, ipv6_of(ONE), ipv6_of(ONE)] * 2
    )
    assert (
        concurrently(lambda address=address: world.send_fragmented(one, address, BIG) for address in targets)
        == [BIG] * 4
    )
    assert concurrently(lambda address=address: world.pings(one, address) for address in targets) == [False] * 4
    # A selected container can ping others, and receives ICMP port unreachable.
    two = world.containers[TWO]
    assert (
        concurrently(lambda address=address: world.pings(two, address) for address in (ONE, ipv6_of(ONE))) == [True] * 2
    )
    assert (
        concurrently(lambda address=address: world.is_refused(two, address) for address in (ONE, ipv6_of(ONE)))
        == [True] * 2
    )
    # A rule without ports allows all protocols.
    world.enforce({TWO: (8, 0), THREE: (8, 0)}, rule(8, 1))
    assert concurrently(lambda address=address: world.pings(one, address) for address in targets) == [True] * 4


def test_policy_change_applies_to_established_connections(world: PolicyWorld) -> None:
    one = world.containers[ONE]
    world.enforce({})
    kept, cut = world.open(one, TWO, 8000), world.open(one, THREE, 8000)
    udp = world.open(one, THREE, 8000, "udp")
    sockets = (kept, cut, udp)
    assert concurrently(lambda sock=sock: gets_response(sock) for sock in sockets) == [True] * 3
    world.enforce({TWO: (8, 0), THREE: (7, 0)}, rule(8, 1, TCP, 8000, 16))
    assert concurrently(lambda sock=sock: gets_response(sock) for sock in sockets) == [True, False, False]
    # Packets that the server still sends must not reopen the connections.
    assert concurrently(lambda sock=sock: gets_response(sock) for sock in sockets) == [True, False, False]
    world.enforce({})
    assert gets_response(udp)
    for sock in sockets:
        sock.close()


def test_first_policy_applies_to_connections_established_before_it(world: PolicyWorld) -> None:
    world.remove_policies()
    sockets = [world.open(world.containers[ONE], address, 8000) for address in (TWO, THREE)]
    assert concurrently(lambda sock=sock: gets_response(sock) for sock in sockets) == [True] * 2
    world.enforce({TWO: (8, 0), THREE: (7, 0)}, rule(8, 1, TCP, 8000, 16))
    assert concurrently(lambda sock=sock: gets_response(sock) for sock in sockets) == [True, False]
    for sock in sockets:
        sock.close()


def test_broadcasts_obey_policies_too(world: PolicyWorld) -> None:
    world.enforce({TWO: (7, 0)})
    assert world.broadcast_from(ONE) == {TWO: False, THREE: True}
    world.enforce({ONE: (0, 7)})
    assert world.broadcast_from(ONE) == {TWO: False, THREE: False}
    world.enforce({})
    assert world.broadcast_from(ONE) == {TWO: True, THREE: True}


def test_spoofed_source_addresses_are_dropped_and_counted(world: PolicyWorld) -> None:
    world.enforce({TWO: (8, 0)}, rule(8, 1))
    assert world.pings(world.containers[ONE], TWO)
    three = world.containers[THREE]
    for other, target in (("10.32.0.77", ONE), (ONE, TWO)):
        sh("ip", "-n", three.name, "addr", "add", f"{other}/32", "dev", "ethwe")
        assert not world.pings(three, target, "-I", other)
        sh("ip", "-n", three.name, "addr", "del", f"{other}/32", "dev", "ethwe")
    assert world.a.run(world.a.driver.drops)["forged"] >= 2


def test_forwarder_sends_for_outside_addresses_but_not_for_other_containers(world: PolicyWorld) -> None:
    client, one, three = "192.168.255.6", world.containers[ONE], world.containers[THREE]
    world.enforce({THREE: (DENY_ALL, NO_SET)})
    sh("ip", "-n", one.name, "route", "add", client, "via", THREE)
    for address in (client, TWO):
        sh("ip", "-n", three.name, "addr", "add", f"{address}/32", "dev", "lo")
    try:
        assert not world.pings(three, ONE, "-I", client)
        drops = world.a.run(world.a.driver.policy_drops)
        assert (client, DropReason.FOREIGN_ADDRESS) in {(drop.source, drop.reason) for drop in drops}
        assert {drop.interface for drop in drops if drop.source == client} <= {THREE, ipv6_of(THREE)}
        forwarder = replace(world.port(THREE, DENY_ALL), may_forward=True)
        world.apply(world.a, forwarder)
        assert world.pings(three, ONE, "-I", client), "replies pass the forwarder's ingress policy"
        assert not world.pings(one, client), "new connections do not"
        world.upgrade(world.a)
        assert forwarder in world.a.run(lambda: world.a.driver.observe())
        world.pings(three, ONE, "-I", TWO)
        drops = world.a.run(world.a.driver.policy_drops)
        assert (TWO, DropReason.FOREIGN_ADDRESS) in {(drop.source, drop.reason) for drop in drops}
        world.enforce({})
        assert not world.pings(three, ONE, "-I", client)
    finally:
        sh("ip", "-n", one.name, "route", "del", client)
        for address in (client, TWO):
            sh("ip", "-n", three.name, "addr", "del", f"{address}/32", "dev", "lo")


def test_dropped_multicast_and_non_ip_frames_are_reported(world: PolicyWorld) -> None:
    group, one = "224.0.0.251", world.containers[ONE]

    def is_reported(**fields: object) -> bool:
        drops = world.a.run(world.a.driver.policy_drops)
        return any(all(getattr(drop, name) == value for name, value in fields.items()) for drop in drops)

    with run_in(one.path, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(ONE))
        for sets, is_into in (({THREE: (DENY_ALL, NO_SET)}, True), ({ONE: (NO_SET, DENY_ALL)}, False)):
            world.enforce(sets)
            sock.sendto(b"all", (group, 5353))
            eventually(functools.partial(is_reported, source=ONE, destination=group, port=5353, is_into=is_into))
    with run_in(one.path, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)) as sock:
        sock.sendto(bytes(46), ("ethwe", 0x88B5, 0, 0, b"\xff" * 6))
    eventually(lambda: is_reported(reason=DropReason.NOT_IP))


def test_policy_drops_are_reported_with_source_and_destination(world: PolicyWorld) -> None:
    world.enforce({ONE: (0, 9), THREE: (7, 0)}, rule(9, 3, UDP))
    one, two = world.containers[ONE], world.containers[TWO]
    attempts = [
        (one, THREE, 8000, "udp"),
        (one, ipv6_of(TWO), 8001, "tcp"),
        (two, THREE, 8000, "udp"),
        (one, FAR, 8001, "udp"),
    ]
    assert world.observed_sources(attempts) == [""] * 4
    drops = {
        (drop.set_id, drop.source, drop.destination, drop.protocol, drop.port): drop
        for drop in world.a.run(world.a.driver.policy_drops)
    }
    expected = {
        (7, ONE, THREE, UDP, 8000): True,
        (9, ipv6_of(ONE), ipv6_of(TWO), TCP, 8001): False,
        (7, TWO, THREE, UDP, 8000): True,
        (9, ONE, FAR, UDP, 8001): False,
    }
    for key, is_into in expected.items():
        assert drops[key].is_into == is_into
        assert drops[key].packets >= 1
        assert drops[key].age_ms < 60_000
    assert world.a.run(world.a.driver.drops)["policy"] >= 3


@pytest.mark.system
def test_upgrade_loses_no_allowed_packets_and_passes_no_denied_ones(
    world: PolicyWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.enforce({TWO: (8, 0), THREE: (8, 0)}, rule(8, 1))
    allowed = [Pings(world.containers[ONE].path, target) for target in (TWO, THREE)]
    denied = [Pings(world.containers[one].path, target) for one, target in ((THREE, TWO), (TWO, THREE))]
    for flow in (*allowed, *denied):
        flow.begin()
    for count in range(1, UPGRADES // 2 + 1):
        monkeypatch.setattr(elf, "read", functools.partial(another_version, count, read=elf.read))
        concurrently(functools.partial(world.upgrade, host) for host in (world.a, world.b))
        monkeypatch.undo()
    concurrently([*(flow.end for flow in allowed), *(functools.partial(flow.end, DENIED_S) for flow in denied)])
    assert [flow.lost for flow in allowed] == [0, 0]
    assert [flow.lost for flow in denied] == [flow.sent for flow in denied]
    assert min(flow.sent for flow in allowed) > SENT_MIN


def test_policies_survive_loss_of_the_vxlan_device_and_an_agent_restart(world: PolicyWorld) -> None:
    world.enforce({THREE: (7, 0)})
    routes = [item for item in world.a.observe() if isinstance(item, NextHop | BroadcastTree)]
    flow = Pings(world.containers[ONE].path, THREE)
    flow.begin()
    sh("ip", "-n", world.a.name, "link", "del", f"vxlan-{PORT}")
    world.upgrade(world.a)
    world.a.create(*routes)
    flow.end(DENIED_S)
    assert flow.lost == flow.sent > 0
    assert world.port(THREE, 7) in world.a.observe()


def test_new_container_receives_nothing_before_its_policy_applies(world: PolicyWorld) -> None:
    world.enforce({})
    container = Namespace()
    world.a.containers.append(container)
    one, mac = world.containers[ONE], "02:00:00:00:02:04"
    sh("ip", "-n", one.name, "neigh", "add", FOUR, "lladdr", mac, "dev", "ethwe", "nud", "permanent")
    flow = Pings(one.path, FOUR)
    flow.begin()
    pair = endpoint(container, 4, f"{FOUR}/12")
    port = PolicyPort(container.name, "ethwe", "vethwepl0000004", DENY_ALL, NO_SET, (FOUR,))
    for op in plan((*pair, port), (), may_remove=False):
        assert world.a.execute(op.verb, op.object) in (Done(), Unchanged()), op
    time.sleep(0.2)
    flow.end(DENIED_S)
    assert flow.lost == flow.sent > 0
    assert received_pings(container) == 0
    assert world.a.execute(Verb.CHANGE, replace(port, into=NO_SET)) == Done()
    assert world.pings(one, FOUR)
    assert world.a.execute(Verb.REMOVE, pair[0]) == Done()


def received_pings(namespace: Namespace) -> int:
    """Return how many echo requests a namespace has received, whether or not it replied."""
    lines = [
        line.split() for line in namespace.sh("cat", "/proc/net/snmp").stdout.splitlines() if line.startswith("Icmp:")
    ]
    return int(dict(zip(*lines, strict=True))["InEchos"])


def another_version(count: int, read: Callable[[], elf.Object]) -> elf.Object:
    """Return equivalent eBPF programs that start with `count` extra instructions."""
    original = read()
    programs = tuple(
        replace(
            program,
            instructions=CLEAR_R0 * count + program.instructions,
            uses=tuple((offset + len(CLEAR_R0) * count, name) for offset, name in program.uses),
        )
        for program in original.programs
    )
    return replace(original, programs=programs)


def test_full_policy_map_is_reported_and_existing_policies_stay(world: PolicyWorld) -> None:
    world.enforce({THREE: (7, 0)})
    blocks = tuple(BlockClass(f"10.{high}.{low}.0/24", ClassId(5)) for high in range(100, 165) for low in range(256))
    result = world.a.execute(Verb.CHANGE, PolicyChange(blocks, ()))
    assert isinstance(result, Refused)
    assert "the network policy map 'blocks' is full (16384 entries)" in result.why
    assert world.port(THREE, 7) in world.a.observe()
    world.apply(world.a, PolicyChange((), blocks))


def test_restarted_agent_reads_back_the_policy_maps(world: PolicyWorld) -> None:
    entries = (
        rule(8, 1, TCP, 8000, 13),
        rule(8, 0),
        replace(rule(9, 4_000_000_000, UDP), is_allowed=False),
        BlockClass("198.18.3.0/24", ClassId(5)),
        BlockClass("fd00:9::/64", ClassId(6)),
        BlockClass("0.0.0.0/0", ClassId(4_000_000_000)),
    )
    world.enforce({ONE: (8, 9)}, *entries)
    world.a.restart()
    observed = [item for item in world.a.observe() if isinstance(item, PolicyPort)]
    assert sorted(observed, key=lambda item: item.host_ifname) == [world.port(ONE, 8, 9), world.port(THREE)]
    (tables,) = world.a.run(lambda: world.a.driver.observe_scope(POLICY_SCOPE))
    assert isinstance(tables, PolicyTables)
    assert {item.key: item for item in tables.entries} == world.tables[world.a]
    assert world.a.execute(Verb.REMOVE, world.port(ONE, 8, 9)) == Done()
    assert world.a.execute(Verb.REMOVE, world.port(ONE, 8, 9)) == Unchanged()
