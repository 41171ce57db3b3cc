"""Tests that an egress policy holds for what the host's conntrack calls a reply, and behind a forwarding container."""

import contextlib
import itertools
import select
import socket
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from core.kernel.policy_objects import (
    ANY_PROTOCOL,
    EXPORTED_PORTS,
    NO_SET,
    AddressClass,
    BlockClass,
    ClassId,
    EgressRule,
)
from tests.kernel.datapath_world import Namespace, ip
from tests.kernel.policy_world import DENY_ALL, FAR, ONE, PORTS, SERVICES, THREE, TWO, UDP, PolicyWorld, rule
from tests.kernel.services_world import GATEWAY
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
ARRIVAL_S = 0.3
"""Within one machine, a datagram is normally delivered before `sendto` returns."""
VPN_CLIENT, FLOATING, FLOATING_SERVICE = "192.168.255.6", "10.32.0.77", "10.96.7.7"
SOME_RULES, ALLOW_ALL, SOME_BLOCK = 9, 10, ClassId(5)
TO_ANYWHERE = {ALLOW_ALL: (EgressRule(True, "0.0.0.0/0", ANY_PROTOCOL, 0, 65_535),)}
FOREIGN_NAT = f"""table ip other {{
    chain destinations {{
        type nat hook prerouting priority -100
        fib daddr type local udp dport 20000-20999 dnat to {THREE}
        ip daddr {FLOATING_SERVICE} dnat to {FLOATING}
    }}
    chain sources {{ type nat hook postrouting priority 100; ct status dnat ip daddr {THREE} masquerade; }}
}}"""
Bind = Callable[..., socket.socket]
_ports = itertools.count(20_000)


@pytest.fixture(scope="module")
def world() -> Iterator[PolicyWorld]:
    world = PolicyWorld()
    try:
        assert world.a.sh("nft", FOREIGN_NAT).stderr == ""
        ip(world.containers[THREE], f"addr add {VPN_CLIENT} dev lo", f"addr add {FLOATING}/12 dev ethwe")
        ip(world.a, f"route add {VPN_CLIENT} via {THREE}")
        ip(world.out, f"route add {VPN_CLIENT} via {world.ingress_ip}")
        yield world
    finally:
        world.remove()


@pytest.fixture
def bind() -> Iterator[Bind]:
    """Opens UDP sockets on ports that no earlier flow has used."""
    with contextlib.ExitStack() as stack:

        def open_socket(namespace: Namespace, address: str, port: int = 0) -> socket.socket:
            sock = stack.enter_context(namespace.run(lambda: socket.socket(type=socket.SOCK_DGRAM)))
            sock.bind((address, port or next(_ports)))
            return sock

        yield open_socket


def arrives(sender: socket.socket, receiver: socket.socket, *, via: str = "", size: int = 1) -> bool:
    """Return whether a datagram arrives. `via` replaces the receiver's address."""
    address, port = receiver.getsockname()
    sender.sendto(bytes(size), (via or address, port))
    return bool(select.select([receiver], [], [], ARRIVAL_S)[0]) and len(receiver.recv(size + 1)) == size


def talk(one: socket.socket, other: socket.socket) -> bool:
    """Return whether a datagram from `one` arrives, and then one from `other`."""
    return arrives(one, other) and arrives(other, one)


def enforce_with_open_egress(world: PolicyWorld, sets: dict[str, tuple[int, int]]) -> None:
    """Enforce policy sets, of which `ALLOW_ALL` allows all traffic."""
    world.enforce(sets, rule(ALLOW_ALL, 0), outside=TO_ANYWHERE)


def let_forward(world: PolicyWorld, egress: int) -> None:
    world.apply(world.a, replace(world.port(THREE, NO_SET, egress), may_forward=True))


@pytest.mark.parametrize("is_translated", [False, True], ids=["routed", "translated"])
def test_denied_datagram_lets_no_reply_out(world: PolicyWorld, bind: Bind, is_translated: bool) -> None:
    world.enforce({THREE: (DENY_ALL, DENY_ALL)})
    client, server = bind(world.out, world.client), bind(world.containers[THREE], THREE)
    assert not arrives(client, server, via=world.ingress_ip if is_translated else "")
    for _ in range(2):
        assert not arrives(server, client, via=GATEWAY if is_translated else "")


def test_server_streams_only_while_its_client_is_allowed(world: PolicyWorld, bind: Bind) -> None:
    world.enforce({THREE: (NO_SET, DENY_ALL)})
    client, server = bind(world.out, world.client), bind(world.containers[THREE], THREE)
    assert arrives(client, server, via=world.ingress_ip)
    world.enforce({THREE: (SOME_RULES, DENY_ALL)}, rule(SOME_RULES, 0, UDP))
    assert arrives(server, client, via=GATEWAY, size=5_000)
    world.enforce({THREE: (DENY_ALL, DENY_ALL)})
    assert not arrives(server, client, via=GATEWAY)


@pytest.mark.parametrize("is_translated", [False, True], ids=["routed", "translated"])
def test_server_that_keeps_streaming_does_not_readmit_a_denied_client(
    world: PolicyWorld, bind: Bind, is_translated: bool
) -> None:
    ingress, gateway = (world.ingress_ip, GATEWAY) if is_translated else ("", "")
    client, server = bind(world.out, world.client), bind(world.containers[THREE], THREE)
    for ingress_set, is_allowed in ((ALLOW_ALL, True), (DENY_ALL, False), (ALLOW_ALL, True)):
        enforce_with_open_egress(world, {THREE: (ingress_set, ALLOW_ALL)})
        assert arrives(client, server, via=ingress) == is_allowed
        assert arrives(server, client, via=gateway, size=5_000)
        assert arrives(client, server, via=ingress) == is_allowed


@pytest.mark.parametrize("egress", [NO_SET, ALLOW_ALL])
@pytest.mark.parametrize("address", [THREE, TWO], ids=["on the gateway", "on another host"])
def test_outgoing_stream_survives_although_the_first_policy_has_guessed_its_initiator_wrongly(
    world: PolicyWorld, bind: Bind, address: str, egress: int
) -> None:
    world.remove_policies()
    container, outside = bind(world.containers[address], address), bind(world.out, world.client)
    assert talk(container, outside)
    enforce_with_open_egress(world, {address: (ALLOW_ALL, egress)})
    assert talk(outside, container)
    enforce_with_open_egress(world, {address: (DENY_ALL, egress)})
    assert talk(container, outside)


@pytest.mark.parametrize("egress", [NO_SET, ALLOW_ALL])
@pytest.mark.parametrize("address", [THREE, TWO], ids=["on the gateway", "on another host"])
def test_exported_port_opens_no_flow_to_a_banned_client(
    world: PolicyWorld, bind: Bind, address: str, egress: int
) -> None:
    server, client = bind(world.containers[address], address), bind(world.out, world.client)
    exported = rule(SOME_RULES, EXPORTED_PORTS, UDP, server.getsockname()[1], 16)
    enforce_with_open_egress(world, {address: (ALLOW_ALL, egress)})
    assert talk(client, server)
    world.enforce({address: (SOME_RULES, egress)}, rule(ALLOW_ALL, 0), exported, outside=TO_ANYWHERE)
    for _ in range(2):
        arrives(server, client)
        assert not arrives(client, server)
    assert talk(bind(world.containers[address], address), client)


def test_new_outgoing_stream_needs_no_ingress_rule(world: PolicyWorld, bind: Bind) -> None:
    enforce_with_open_egress(world, {THREE: (DENY_ALL, ALLOW_ALL)})
    assert talk(bind(world.containers[THREE], THREE), bind(world.out, world.client))


def test_peers_keep_talking_when_the_policies_reverse_who_may_begin(world: PolicyWorld, bind: Bind) -> None:
    first, second = bind(world.containers[ONE], ONE), bind(world.containers[THREE], THREE)
    enforce_with_open_egress(world, {ONE: (DENY_ALL, ALLOW_ALL), THREE: (ALLOW_ALL, ALLOW_ALL)})
    assert talk(first, second)
    enforce_with_open_egress(world, {ONE: (ALLOW_ALL, ALLOW_ALL), THREE: (DENY_ALL, ALLOW_ALL)})
    assert talk(second, first)


def test_replies_to_a_masqueraded_local_client_survive_a_policy_change(world: PolicyWorld, bind: Bind) -> None:
    world.enforce({THREE: (SOME_RULES, DENY_ALL)}, rule(SOME_RULES, 1))
    client, server = bind(world.containers[ONE], ONE), bind(world.containers[THREE], THREE)
    assert arrives(client, server, via=GATEWAY)
    world.enforce({THREE: (SOME_RULES, DENY_ALL)}, rule(SOME_RULES, 1), rule(SOME_RULES, 2))
    assert arrives(server, client, via=GATEWAY)
    assert arrives(server, client, via=GATEWAY, size=5_000)


def test_replies_through_the_host_to_a_local_client_with_its_own_address_stop_with_a_new_policy(
    world: PolicyWorld, bind: Bind
) -> None:
    world.enforce({THREE: (NO_SET, DENY_ALL)})
    client, server = bind(world.containers[ONE], ONE), bind(world.containers[THREE], THREE)
    # An ICMP redirect would move the flow to the direct path.
    with world.foreign_rules("nft", "-A OUTPUT -p icmp --icmp-type redirect -j DROP"), contextlib.ExitStack() as stack:
        for source, destination in ((ONE, THREE), (THREE, ONE)):
            ip(world.containers[source], f"route add {destination} via {GATEWAY}")
            stack.callback(ip, world.containers[source], f"route delete {destination}")
        assert arrives(client, server)
        assert arrives(server, client)
        world.enforce({THREE: (DENY_ALL, DENY_ALL)})
        assert not arrives(server, client)


@pytest.mark.parametrize("servers_egress", [NO_SET, DENY_ALL])
def test_reply_does_not_exempt_a_masqueraded_local_client_from_its_new_policy(
    world: PolicyWorld, bind: Bind, servers_egress: int
) -> None:
    world.enforce({THREE: (NO_SET, servers_egress)})
    client, server = bind(world.containers[ONE], ONE), bind(world.containers[THREE], THREE)
    assert arrives(client, server, via=GATEWAY)
    world.enforce({ONE: (NO_SET, DENY_ALL), THREE: (NO_SET, servers_egress)})
    server.sendto(b"first", (GATEWAY, client.getsockname()[1]))
    assert not arrives(client, server, via=GATEWAY)


def test_server_replies_to_its_own_host(world: PolicyWorld, bind: Bind) -> None:
    world.enforce({THREE: (DENY_ALL, DENY_ALL)})
    client, server = bind(world.a, GATEWAY), bind(world.containers[THREE], THREE)
    assert arrives(client, server)
    assert arrives(server, client)


def test_container_outside_kubernetes_needs_a_rule_for_its_host_but_replies_to_it(
    world: PolicyWorld, bind: Bind
) -> None:
    allowed, denied, broadcast = (bind(world.a, *it) for it in ((GATEWAY, 9001), (GATEWAY, 9002), ("0.0.0.0", 9003)))
    port = allowed.getsockname()[1]
    world.enforce(
        {THREE: (DENY_ALL, SOME_RULES)}, outside={SOME_RULES: (EgressRule(True, f"{GATEWAY}/32", UDP, port, port),)}
    )
    world.apply(world.a, replace(world.egress_firewalls[world.a], covers_host=True))
    container = bind(world.containers[THREE], THREE)
    assert talk(container, allowed)
    assert not arrives(container, denied)
    assert talk(bind(world.a, GATEWAY, 9004), container)

    to_host = world.a.sh("ip", "-brief", "link", "show", "weave").stdout.split()[2]
    ip(world.a, "route add broadcast 10.32.0.200 dev weave table local")
    ip(world.containers[THREE], f"neigh replace 10.32.0.200 lladdr {to_host} dev ethwe")
    assert not arrives(container, broadcast, via="10.32.0.200")
    world.apply(world.a, world.egress_firewalls[world.a])
    assert arrives(container, broadcast, via="10.32.0.200")


def test_allowed_address_that_is_translated_to_a_denied_one_stays_closed_without_the_table(world: PolicyWorld) -> None:
    attempts = [(world.containers[ONE], *world.service(FAR), protocol) for protocol in ("tcp", "udp")]
    world.enforce({})
    assert world.observed_sources(attempts) == [ONE, ONE]
    block = f"{SERVICES[FAR].address}/32"
    entries = (rule(SOME_RULES, SOME_BLOCK), BlockClass(block, SOME_BLOCK))
    world.enforce(
        {ONE: (NO_SET, SOME_RULES)}, *entries, outside={SOME_RULES: (EgressRule(True, block, ANY_PROTOCOL, 0, 65_535),)}
    )
    assert world.observed_sources(attempts) == ["", ""]
    assert world.a.sh("nft", "delete table inet weave-policy").returncode == 0
    assert world.observed_sources(attempts) == ["", ""]


def test_denied_address_that_is_translated_to_an_allowed_one_leaves_no_bit_in_the_mark(world: PolicyWorld) -> None:
    """With that bit, iptables would accept the packet whatever its policy is."""
    allowed = EgressRule(True, f"{FAR}/32", UDP, PORTS[0], PORTS[0])
    world.enforce({ONE: (NO_SET, SOME_RULES)}, outside={SOME_RULES: (allowed,)})
    with world.foreign_rules("nft", "-A FORWARD -m mark ! --mark 0/0xa000000 -j DROP"):
        assert world.query(world.containers[ONE], *world.service(FAR), "udp") == (FAR, ONE)


def test_client_of_a_vpn_server_replies_to_the_outside_only_under_a_rule(world: PolicyWorld, bind: Bind) -> None:
    block = f"{world.client}/32"
    entries = (rule(SOME_RULES, SOME_BLOCK), BlockClass(block, SOME_BLOCK))
    for egress, may_reply in ((SOME_RULES, True), (DENY_ALL, False)):
        world.enforce(
            {THREE: (NO_SET, egress)},
            *entries,
            outside={SOME_RULES: (EgressRule(True, block, ANY_PROTOCOL, 0, 65_535),)},
        )
        let_forward(world, egress)
        outsider, behind = bind(world.out, world.client), bind(world.containers[THREE], VPN_CLIENT)
        assert arrives(outsider, behind)
        assert arrives(behind, outsider) == may_reply
        assert not arrives(behind, bind(world.out, world.client)), "it opens no connection through the host"


@pytest.mark.parametrize(("egress", "is_allowed"), [(NO_SET, True), (SOME_RULES, True), (DENY_ALL, False)])
def test_egress_policy_holds_for_an_address_behind_a_local_container(
    world: PolicyWorld, bind: Bind, egress: int, is_allowed: bool
) -> None:
    world.enforce({ONE: (NO_SET, egress)}, rule(SOME_RULES, 0, UDP))
    let_forward(world, NO_SET)
    client, server = bind(world.containers[ONE], ONE), bind(world.containers[THREE], FLOATING)
    assert arrives(client, server, via=FLOATING_SERVICE) == is_allowed
    assert arrives(client, server) == is_allowed


def test_forwarder_judges_a_translated_request_by_the_address_that_its_sender_has_used(
    world: PolicyWorld, bind: Bind
) -> None:
    second = "10.32.0.11"
    ip(world.containers[ONE], f"addr replace {second}/12 dev ethwe")
    server = bind(world.containers[THREE], FLOATING)
    for allowed, class_id in ((ONE, 1), (second, SOME_BLOCK)):
        world.enforce({}, rule(SOME_RULES, class_id), AddressClass(second, SOME_BLOCK))
        world.apply(world.a, replace(world.port(ONE), addresses=(ONE, second)))
        world.apply(world.a, replace(world.port(THREE, SOME_RULES), may_forward=True))
        for source in (ONE, second):
            client = bind(world.containers[ONE], source)
            assert arrives(client, server, via=FLOATING_SERVICE) == (source == allowed)
