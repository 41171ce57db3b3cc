"""Tests that an egress policy holds for what the host's conntrack calls a reply, and behind a forwarding container."""

from __future__ import annotations

import contextlib
import itertools
import select
import socket
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from core.kernel.policy_objects import ANY_PROTOCOL, NO_SET, BlockClass, ClassId, EgressRule
from tests.kernel.datapath_world import Namespace, ip
from tests.kernel.policy_world import DENY_ALL, FAR, ONE, PORTS, SERVICES, THREE, UDP, PolicyWorld, rule
from tests.kernel.services_world import GATEWAY
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
ARRIVAL_S = 0.3
"""Within one machine, a datagram is normally delivered before `sendto` returns."""
VPN_CLIENT, FLOATING, FLOATING_SERVICE = "192.168.255.6", "10.32.0.77", "10.96.7.7"
SOME_RULES, SOME_BLOCK = 9, ClassId(5)
FOREIGN_NAT = f"""table ip other {{
    chain destinations {{
        type nat hook prerouting priority -100
        fib daddr type local udp dport 20000-20999 dnat to {THREE}
        ip daddr {FLOATING_SERVICE} dnat to {FLOATING}
    }}
    chain sources {{ type nat hook postrouting priority 100; ct status dnat ip daddr {THREE} masquerade; }}
}}"""
Bind = Callable[[Namespace, str], socket.socket]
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

        def open_socket(namespace: Namespace, address: str) -> socket.socket:
            sock = stack.enter_context(namespace.run(lambda: socket.socket(type=socket.SOCK_DGRAM)))
            sock.bind((address, next(_ports)))
            return sock

        yield open_socket


def arrives(sender: socket.socket, receiver: socket.socket, *, via: str = "", size: int = 1) -> bool:
    """Return whether a datagram arrives. `via` replaces the receiver's address."""
    address, port = receiver.getsockname()
    sender.sendto(bytes(size), (via or address, port))
    return bool(select.select([receiver], [], [], ARRIVAL_S)[0]) and len(receiver.recv(size + 1)) == size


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
