"""Tests how the table `weave-policy` and the eBPF programs judge the clients that a container cannot see.

Sockets of the host play Docker's proxy; `tests/docker/versions/test_policy_coverage.py` has the real one.
"""

import os
import socket
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

import pytest

from core.defaults import DNS_SERVER_HOST_PORT
from core.kernel.objects import Done, Verb
from core.kernel.policy_objects import (
    NO_SET,
    PUBLISHED_PORTS,
    RELAYED_PORTS,
    UNKNOWN_PORTS,
    BlockClass,
    ClassId,
    EgressFirewall,
    GuardedPorts,
    PolicyChange,
    PolicyRule,
    SetId,
)
from datapath.firewall.dns_redirect import RedirectTable
from tests.kernel.bridged_container import OTHER_PORT, PORT, UDP, BridgedHost, assert_sends, bound, receives
from tests.kernel.datapath_world import Namespace, ip
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
HOST, FRIEND, STRANGER = "198.18.0.1", "198.18.0.2", "198.18.0.3"
HOST_IPV6, FRIEND_IPV6, STRANGER_IPV6 = "fd00:18::1", "fd00:18::2", "fd00:18::3"
HOST_PORT, USER = 8080, 1000
RELAYING, RELAYING_FOR_HOST, ONLY_HOST, UNDESCRIBED = map(SetId, range(70, 74))
"""Ingress sets. All but the first allow 127.0.0.1."""
FRIENDS = (
    GuardedPorts("::", UDP, HOST_PORT, PORT, 1, (f"{FRIEND_IPV6}-{FRIEND_IPV6}",), admits_host=False),
    GuardedPorts("0.0.0.0", UDP, HOST_PORT, PORT, 1, (f"{FRIEND}-{FRIEND}",), admits_host=False),
)
ONLY_HOSTS_PROGRAMS = tuple(replace(ports, clients=(), admits_host=True) for ports in FRIENDS)


class Host(BridgedHost):
    def __init__(self) -> None:
        super().__init__()
        self.outside = Namespace()
        self.containers.append(self.outside)
        ip(self, f"link add lan up type veth peer name eth0 netns {self.outside.name}", "link set lo up")
        ip(self, f"addr add {HOST}/24 dev lan", f"addr add {HOST_IPV6}/64 dev lan nodad")
        ip(self.outside, "link set eth0 up", *(f"addr add {it}/24 dev eth0" for it in (FRIEND, STRANGER)))
        ip(self.outside, *(f"addr add {it}/64 dev eth0 nodad" for it in (FRIEND_IPV6, STRANGER_IPV6)))
        localhost = ClassId(70)
        rules = (
            *(PolicyRule(it, RELAYED_PORTS, UDP, PORT, 16, is_allowed=True) for it in (RELAYING, RELAYING_FOR_HOST)),
            *(PolicyRule(it, localhost, 0, 0, 0, True) for it in (RELAYING_FOR_HOST, ONLY_HOST, UNDESCRIBED)),
            *(PolicyRule(it, PUBLISHED_PORTS, UDP, PORT, 16, is_allowed=True) for it in (RELAYING_FOR_HOST, ONLY_HOST)),
            PolicyRule(UNDESCRIBED, UNKNOWN_PORTS, 0, 0, 0, is_allowed=True),
        )
        self.create(PolicyChange((*rules, BlockClass("127.0.0.1/32", localhost)), ()))

    def guard(self, *guarded: GuardedPorts) -> None:
        firewall = EgressFirewall((), (), (), guarded=guarded)
        assert self.execute(Verb.CHANGE, firewall) == Done()
        assert firewall in self.observe()

    def nft(self, script: str) -> None:
        result = self.sh("nft", script)
        assert result.returncode == 0, result.stderr


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    created = Host()
    yield created
    created.remove()


def arrives(sender: socket.socket, receiver: socket.socket, *, is_expected: bool) -> bool:
    # A sender learns of a drop in its own host's hook `output`.
    with suppress(PermissionError):
        sender.sendto(b"x", receiver.getsockname())
    return receives(receiver, is_expected=is_expected)


@pytest.mark.parametrize(("guarded", "admitted"), [(FRIENDS, "friend"), (ONLY_HOSTS_PROGRAMS, "host")])
@pytest.mark.parametrize("addresses", [(HOST, FRIEND, STRANGER), (HOST_IPV6, FRIEND_IPV6, STRANGER_IPV6)])
def test_only_admitted_clients_talk_to_the_proxy(
    host: Host, guarded: tuple[GuardedPorts, ...], admitted: str, addresses: tuple[str, str, str]
) -> None:
    host.guard(*guarded)
    own, friend, stranger = addresses
    clients = {"host": (host, own), "friend": (host.outside, friend), "stranger": (host.outside, stranger)}
    with bound(host, own, HOST_PORT) as proxy, bound(host, own, HOST_PORT + 1) as other_server:
        for name, place in clients.items():
            with bound(*place) as client:
                passes = name == admitted
                assert arrives(client, proxy, is_expected=passes) == passes, name
                assert arrives(proxy, client, is_expected=passes) == passes, name
                assert arrives(client, other_server, is_expected=True)
    drops = host.run(host.driver.policy_drops)
    assert (stranger, own, HOST_PORT, True) in [(it.source, it.destination, it.port, it.is_into) for it in drops]


def test_port_on_one_address_leaves_the_hosts_other_addresses_alone(host: Host) -> None:
    wide = ("::-::fffe:ffff:ffff", "::1:0:0:0-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")
    host.guard(replace(FRIENDS[0], clients=wide), replace(FRIENDS[1], address=HOST, size=10))
    assert_sends(host, host, HOST, port=HOST_PORT + 9, arrives=False)
    assert_sends(host, host, "127.0.0.1", port=HOST_PORT, arrives=True)
    assert "blackhole" not in host.sh("ip", "rule").stdout


def test_published_dns_port_leaves_the_queries_to_our_own_server_alone(host: Host) -> None:
    host.guard(replace(FRIENDS[1], host_port=53))
    host.run(lambda: RedirectTable().ensure((HOST,), "docker0", ""))
    with bound(host, HOST, DNS_SERVER_HOST_PORT) as server, bound(host.outside, STRANGER) as client:
        client.sendto(b"x", (HOST, 53))
        assert receives(server, is_expected=True)
        assert arrives(server, client, is_expected=True)


def test_only_the_proxy_passes_for_its_clients_and_only_while_the_table_exists(host: Host) -> None:
    container = host.container()
    container.enforce(RELAYING, NO_SET, egress=False)
    host.guard(*FRIENDS)
    assert_sends(host, container, container.address, port=OTHER_PORT, arrives=False)
    with bound(container, container.address, PORT) as server, bound(host, "172.17.0.1") as proxy:
        with bound(host, "") as program:
            os.fchown(program.fileno(), USER, USER)
            assert not arrives(program, server, is_expected=False)
        assert arrives(proxy, server, is_expected=True)
        container.enforce(RELAYING, NO_SET, egress=False)
        assert arrives(server, proxy, is_expected=True), "the server speaks first after a change"
        container.enforce(RELAYING_FOR_HOST, NO_SET, egress=False)
        host.nft("delete table inet weave-policy")
        assert arrives(server, proxy, is_expected=True)
        assert not arrives(proxy, server, is_expected=False)


def test_marks_of_other_programs_change_only_on_dockers_bridges(host: Host) -> None:
    container = host.container()
    container.enforce(RELAYING, NO_SET, egress=False)
    host.guard(*FRIENDS)
    ip(host, "link add br0 up type bridge", "addr add 198.19.0.1/24 dev br0")
    host.nft(
        "table ip wan { chain out { type route hook output priority -150; meta mark set 7; };"
        "chain post { type filter hook postrouting priority 100; oifname br0 meta mark != 7 drop; }; }"
    )
    try:
        with bound(container, container.address, PORT) as server, bound(host, "") as client:
            # This raises a PermissionError if the packet is dropped.
            client.sendto(b"x", ("198.19.0.2", PORT))
            assert arrives(client, server, is_expected=True)
    finally:
        host.nft("delete table ip wan")
        ip(host, "link delete br0")


def test_nobody_counts_as_localhost_while_the_published_ports_are_unknown(host: Host) -> None:
    container = host.container()
    host.guard(*ONLY_HOSTS_PROGRAMS)
    for set_id in (UNDESCRIBED, RELAYING_FOR_HOST, ONLY_HOST):
        container.enforce(set_id, NO_SET, egress=False)
        assert_sends(host, container, container.address, arrives=set_id != UNDESCRIBED)


def test_hosts_program_gets_through_dnat_without_the_proxy(host: Host) -> None:
    container = host.container()
    container.enforce(RELAYING_FOR_HOST, NO_SET, egress=False)
    translation = f"type nat hook output priority -100; udp dport {HOST_PORT} dnat to {container.address}:{PORT}"
    masquerading = 'type nat hook postrouting priority 100; oifname "docker0" masquerade'
    host.nft(f"table ip unproxied {{ chain inward {{ {translation}; }}; chain outward {{ {masquerading}; }}; }}")
    with bound(container, container.address, PORT) as server:
        for guarded, passes in ((FRIENDS, False), (ONLY_HOSTS_PROGRAMS, True)):
            host.guard(*guarded)
            with bound(host, HOST) as client:
                client.sendto(b"x", (HOST, HOST_PORT))
                assert receives(server, is_expected=passes) == passes
    host.nft("delete table ip unproxied")


def test_masqueraded_client_is_judged_by_its_own_address(host: Host) -> None:
    container = host.container()
    assert host.sh("sysctl", "-w", "net.ipv4.ip_forward=1").returncode == 0
    translation = f"type nat hook prerouting priority -100; udp dport {HOST_PORT} dnat to {container.address}:{PORT}"
    masquerading = 'type nat hook postrouting priority 100; iifname "lan" masquerade'
    host.nft(f"table ip tailnet {{ chain inward {{ {translation}; }}; chain outward {{ {masquerading}; }}; }}")

    def reaches(client: socket.socket, *, is_expected: bool) -> bool:
        client.sendto(b"x", (HOST, HOST_PORT))
        return receives(server, is_expected=is_expected)

    with (
        bound(container, container.address, PORT) as server,
        bound(host.outside, FRIEND, 40_001) as friend,
        bound(host.outside, STRANGER, 40_002) as stranger,
    ):
        assert reaches(stranger, is_expected=True)
        container.enforce(ONLY_HOST, NO_SET, egress=False)
        # The server speaks first under the policy, which it may do towards the host.
        server.sendto(b"x", ("172.17.0.1", 40_002))
        assert not reaches(stranger, is_expected=False)

        container.enforce(RELAYING_FOR_HOST, NO_SET, egress=False)
        host.guard(*(replace(ports, admits_host=True) for ports in FRIENDS))
        assert reaches(friend, is_expected=True)
        assert not reaches(stranger, is_expected=False)
        host.guard(*ONLY_HOSTS_PROGRAMS)
        assert not reaches(friend, is_expected=False)
    host.nft("delete table ip tailnet")
