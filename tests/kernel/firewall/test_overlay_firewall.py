"""Tests the overlay firewall, which drops unencrypted VXLAN when a password is set, on the running kernel."""

import select
import socket
from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.objects import (
    Done,
    EspAssociation,
    EspPolicy,
    KernelObject,
    Op,
    OverlayFirewall,
    PlaintextPeer,
    Refused,
    RetryLater,
    Unchanged,
    Verb,
)
from core.kernel.plan import plan
from datapath.checks import kernel_features
from datapath.firewall import overlay_firewall
from datapath.monitor import Monitor
from tests.kernel.datapath_world import PORT, Host, Namespace, ipv6_underlay, pair, sh
from tests.kernel.firewall.vxlan_injection import (
    NOBODY,
    World,
    check_firewall_over_ipv6,
    gets_through,
    inject,
    injected_count,
    security_objects,
    sends_as,
)
from tests.support.feature_probes import has_esp
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
SPI = 0x1234


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    world = pair()
    yield world
    for host in world[:2]:
        host.remove()


@pytest.fixture
def world(shared_world: World) -> Iterator[World]:
    """Two connected hosts, without overlay firewall or IPsec policies before and after the test."""
    assert gets_through(shared_world)
    yield shared_world
    for host in shared_world[:2]:
        for item in reversed(security_objects(host)):
            host.execute(Verb.REMOVE, item)
        assert security_objects(host) == []
        assert host.sh("ip", "xfrm", "policy").stdout == ""


@pytest.fixture
def host() -> Iterator[Host]:
    host = Host(9)
    yield host
    host.remove()


def drops_of(host: Host) -> dict[str, int]:
    return host.run(host.driver.overlay_firewall_drops)


def reconcile(host: Host, *desired: KernelObject) -> list[Op]:
    """Reconcile only the firewall and IPsec objects, and return the operations."""
    ops = plan(desired, security_objects(host), may_remove=True)
    for op in ops:
        assert host.run(lambda op=op: host.driver.execute(op)) == Done(), op  # type: ignore[misc]  # bound now
    return list(ops)


def test_outbound_vxlan_to_an_untrusted_host_is_dropped(world: World) -> None:
    a, b, _ = world
    a.create(OverlayFirewall(PORT))
    assert not gets_through(world)
    assert drops_of(a)["output"] > 0
    assert drops_of(b) == {}


def test_inbound_vxlan_from_an_untrusted_host_is_dropped(world: World) -> None:
    a, b, _ = world
    b.create(OverlayFirewall(PORT))
    assert not gets_through(world)
    # B sends no replies, because no request has got in.
    assert drops_of(b)["input"] > 0
    assert drops_of(a) == {}


def test_plaintext_vxlan_passes_only_while_the_peer_is_trusted(world: World) -> None:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), PlaintextPeer(address_b))
    b.create(OverlayFirewall(PORT), PlaintextPeer(address_a))
    # Packets that the other kernel sent on its own before it was trusted have been dropped, correctly.
    before = drops_of(a), drops_of(b)
    assert gets_through(world)
    assert (drops_of(a), drops_of(b)) == before
    assert b.execute(Verb.REMOVE, PlaintextPeer(address_a)) == Done()
    assert b.execute(Verb.REMOVE, PlaintextPeer(address_a)) == Unchanged()
    assert not gets_through(world)


def trust_each_other(world: World) -> World:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), PlaintextPeer(address_b))
    b.create(OverlayFirewall(PORT), PlaintextPeer(address_a))
    assert gets_through(world)
    return world


@pytest.mark.parametrize("user", [0, NOBODY])
def test_vxlan_sent_by_a_local_process_to_a_neighbour_is_dropped(world: World, user: int) -> None:
    a, b, (_, address_b) = world
    before = injected_count(b)
    assert sends_as(a, address_b, user)
    assert injected_count(b) == before + 1, "without the firewall, the packet must arrive"
    trust_each_other(world)
    dropped, before = drops_of(a)[overlay_firewall.LAST], injected_count(b)
    sends_as(a, address_b, user)
    assert (drops_of(a)[overlay_firewall.LAST], injected_count(b)) == (dropped + 1, before)
    assert gets_through(world)


def test_overlay_firewall_also_filters_an_ipv6_underlay(world: World) -> None:
    with ipv6_underlay(*world) as (a, b, (address_a, address_b)):
        assert gets_through(world)
        check_firewall_over_ipv6(world, address_a, address_b)
        for host, other in ((a, address_b), (b, address_a)):
            host.create(EspPolicy(other, PORT, 0))
            host.execute(Verb.REMOVE, PlaintextPeer(other))
            assert security_objects(host) == [EspPolicy(other, PORT, 0), OverlayFirewall(PORT)]
        assert not gets_through(world), "there is no security association"


@pytest.fixture
def guest(world: World) -> Iterator[Namespace]:
    """A container of another network on A, whose packets are masqueraded to A's address."""
    a, guest = world[0], Namespace()
    sh("ip", "link", "add", "guest0", "netns", a.name, "type", "veth", "peer", "name", "eth0", "netns", guest.name)
    for namespace, device, address in ((a, "guest0", "172.31.7.1/24"), (guest, "eth0", "172.31.7.2/24")):
        sh("ip", "-n", namespace.name, "addr", "add", address, "dev", device)
        sh("ip", "-n", namespace.name, "link", "set", device, "up")
    guest.sh("ip", "route", "add", "default", "via", "172.31.7.1")
    a.sh("sysctl", "-qw", "net.ipv4.ip_forward=1")
    a.sh("nft", "add", "table", "ip", "natted")
    a.sh("nft", "add", "chain", "ip", "natted", "out", "{ type nat hook postrouting priority 100; }")
    a.sh("nft", "add", "rule", "ip", "natted", "out", "ip", "saddr", "172.31.7.0/24", "masquerade")
    yield guest
    a.sh("nft", "delete", "table", "ip", "natted")
    guest.remove()


def test_vxlan_masqueraded_from_another_networks_container_is_dropped(world: World, guest: Namespace) -> None:
    a, b, (_, address_b) = world
    before = injected_count(b)
    assert sends_as(guest, address_b, 0)
    assert injected_count(b) == before + 1, "without the firewall, the packet must arrive"
    trust_each_other(world)
    dropped, before = drops_of(a)[overlay_firewall.LAST], injected_count(b)
    sends_as(guest, address_b, 0)
    assert (drops_of(a)[overlay_firewall.LAST], injected_count(b)) == (dropped + 1, before)
    assert " 0% packet loss" in guest.sh("ping", "-c2", "-i0.05", "-W1", "-q", address_b).stdout


def test_vxlan_that_is_only_routed_through_the_host_is_not_filtered(world: World, guest: Namespace) -> None:
    a, _, (_, address_b) = trust_each_other(world)
    a.sh("nft", "flush", "table", "ip", "natted")
    dropped = drops_of(a)[overlay_firewall.LAST]
    sends_as(guest, address_b, 0)
    assert drops_of(a)[overlay_firewall.LAST] == dropped


def test_unprivileged_host_users_can_reach_remote_containers(world: World) -> None:
    a, b, _ = trust_each_other(world)
    sh("ip", "-n", a.name, "addr", "add", "10.32.9.1/12", "dev", "weave")
    receiver = b.containers[0].run(lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    receiver.bind(("0.0.0.0", 7001))
    receiver.settimeout(1.0)
    code = f"import os, socket; os.setuid({NOBODY}); socket.socket(2, 2).sendto(b'hello', ('10.32.0.2', 7001))"
    for _ in range(2):
        assert a.sh("python3", "-S", "-c", code).returncode == 0
        assert receiver.recv(100) == b"hello"
    receiver.close()
    sh("ip", "-n", a.name, "addr", "del", "10.32.9.1/12", "dev", "weave")


def test_non_vxlan_traffic_between_hosts_is_not_filtered(world: World) -> None:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), EspPolicy(address_b, PORT, 0))
    b.create(OverlayFirewall(PORT), EspPolicy(address_a, PORT, 0))
    assert " 0% packet loss" in a.sh("ping", "-c2", "-i0.05", "-W1", "-q", address_b).stdout


def test_esp_policy_without_an_association_blocks_traffic(world: World) -> None:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), EspPolicy(address_b, PORT, 0))
    assert not gets_through(world)
    a.execute(Verb.REMOVE, EspPolicy(address_b, PORT, 0))
    b.create(OverlayFirewall(PORT), EspPolicy(address_a, PORT, SPI))
    assert a.execute(Verb.CREATE, PlaintextPeer(address_b)) == Done()
    assert not gets_through(world)


def test_firewall_blocks_plaintext_after_ipsec_policies_are_flushed(world: World) -> None:
    a, b, (address_a, address_b) = world
    a.create(OverlayFirewall(PORT), EspPolicy(address_b, PORT, 0))
    b.create(OverlayFirewall(PORT), EspPolicy(address_a, PORT, 0))
    for host in (a, b):
        host.sh("ip", "xfrm", "policy", "flush")
    before = drops_of(b)["input"]
    assert not gets_through(world)
    assert drops_of(a)["output"] > 0
    inject(a, address_b)
    assert drops_of(b)["input"] == before, "A must drop the packet on egress"
    a.execute(Verb.REMOVE, OverlayFirewall(PORT))
    inject(a, address_b)
    assert drops_of(b)["input"] > before


def test_ipsec_policies_block_plaintext_after_the_firewall_is_flushed(world: World) -> None:
    a, _, (_, address_b) = world
    a.create(OverlayFirewall(PORT), EspPolicy(address_b, PORT, 0))
    a.sh("nft", "flush", "ruleset")
    assert overlay_firewall.TABLE not in a.sh("nft", "list", "tables").stdout
    assert not gets_through(world)


def test_firewall_is_unaffected_by_accept_rules_and_flushes_of_other_tables(world: World) -> None:
    a, _, _ = world
    a.create(OverlayFirewall(PORT))
    a.sh("nft", "add", "table", "ip", "filter")
    a.sh("nft", "add", "chain", "ip", "filter", "OUTPUT", "{ type filter hook output priority 0; }")
    a.sh("nft", "add", "rule", "ip", "filter", "OUTPUT", "udp", "dport", str(PORT), "accept")
    assert not gets_through(world), "a foreign accept rule must not override the drop"
    a.sh("nft", "flush", "table", "ip", "filter")
    assert not gets_through(world)
    a.sh("nft", "delete", "table", "ip", "filter")
    assert security_objects(a) == [OverlayFirewall(PORT)]


def test_firewall_outlives_the_agent_and_is_adopted_by_the_next(world: World) -> None:
    a, _, (_, address_b) = world
    wanted = [EspPolicy(address_b, PORT, SPI), OverlayFirewall(PORT), PlaintextPeer("198.18.7.7")]
    a.create(wanted[1], wanted[0], wanted[2])
    a.stop()
    assert not gets_through(world)
    a.restart()
    assert security_objects(a) == wanted
    assert reconcile(a, *wanted) == []


@pytest.mark.parametrize(
    ("damage", "repairs"),
    [
        (("ip", "xfrm", "policy", "flush"), ("seal",)),
        (("nft", "flush", "ruleset"), ("guard", "seal", "trust")),
        (("nft", "flush", "chain", "inet", overlay_firewall.TABLE, "output-overlay"), ("guard",)),
        (("nft", "flush", "chain", "inet", overlay_firewall.TABLE, overlay_firewall.LAST), ("guard",)),
        (
            ("nft", "delete", "element", "inet", overlay_firewall.TABLE, overlay_firewall.SEALED, "{ 198.18.7.8 }"),
            ("seal",),
        ),
    ],
)
def test_damage_to_firewall_or_ipsec_policies_is_detected_and_repaired(
    host: Host, damage: tuple[str, ...], repairs: tuple[str, ...]
) -> None:
    wanted: tuple[KernelObject, ...] = (
        OverlayFirewall(PORT),
        EspPolicy("198.18.7.8", PORT, SPI),
        PlaintextPeer("198.18.7.7"),
    )
    reconcile(host, *wanted)
    monitor = host.run(Monitor)
    assert not select.select([monitor], [], [], 0)[0]
    assert host.sh(*damage).returncode == 0
    assert select.select([monitor], [], [], 1)[0]
    assert monitor.read()
    monitor.close()
    assert [op.object.key[0] for op in reconcile(host, *wanted)] == list(repairs)
    assert reconcile(host, *wanted) == []


def test_new_spi_updates_the_esp_policy_in_place(host: Host) -> None:
    policy = EspPolicy("198.18.7.8", PORT, 0)
    reconcile(host, OverlayFirewall(PORT), policy)
    ops = reconcile(host, OverlayFirewall(PORT), replace(policy, spi=SPI))
    assert [op.verb for op in ops] == [Verb.CHANGE]
    assert f"spi 0x{SPI:08x}" in host.sh("ip", "xfrm", "policy").stdout


def test_removing_an_esp_policy_clears_its_set_entry_and_keeps_the_firewall(host: Host) -> None:
    policy = EspPolicy("198.18.7.8", PORT, SPI)
    reconcile(host, OverlayFirewall(PORT), policy)
    reconcile(host, OverlayFirewall(PORT))
    assert security_objects(host) == [OverlayFirewall(PORT)]
    assert "198.18.7.8" not in host.sh("nft", "list", "table", "inet", overlay_firewall.TABLE).stdout
    assert host.execute(Verb.REMOVE, policy) == Unchanged()


def test_esp_policy_is_retried_until_the_firewall_exists(host: Host) -> None:
    result = host.execute(Verb.CREATE, EspPolicy("198.18.7.8", PORT, 0))
    assert isinstance(result, RetryLater)
    assert security_objects(host) == [EspPolicy("198.18.7.8", PORT, 0, is_intact=False)]


def test_foreign_ipsec_policy_is_neither_replaced_nor_removed(host: Host) -> None:
    args = f"dst 198.18.7.8/32 proto udp dport {PORT} dir out tmpl proto esp mode transport reqid 7".split()
    assert host.sh("ip", "xfrm", "policy", "add", *args).returncode == 0
    host.create(OverlayFirewall(PORT))
    before = host.sh("ip", "xfrm", "policy", "list", "dir", "out").stdout
    result = host.execute(Verb.CREATE, EspPolicy("198.18.7.8", PORT, 0))
    assert isinstance(result, Refused)
    assert "another program's IPsec policy" in result.why
    host.run(host.driver.remove_all)
    assert host.sh("ip", "xfrm", "policy").stdout == before


def test_remove_all_deletes_own_rules_and_policies_but_not_foreign_tables(host: Host) -> None:
    host.sh("nft", "add", "table", "inet", "theirs")
    host.create(OverlayFirewall(PORT), PlaintextPeer("198.18.7.7"), EspPolicy("198.18.7.8", PORT, SPI))
    host.run(host.driver.remove_all)
    assert host.sh("nft", "list", "tables").stdout == "table inet theirs\n"
    assert host.sh("ip", "xfrm", "policy").stdout == ""


def test_esp_association_is_retried_until_its_secret_is_known(host: Host) -> None:
    result = host.execute(Verb.CREATE, EspAssociation("198.18.7.8", False, SPI, PORT, "f" * 16, 0, True))
    assert isinstance(result, RetryLater)
    assert "the secret of session ffffffffffffffff is not known" in result.why


def test_missing_esp_support_is_detected_by_probing_the_kernel(host: Host) -> None:
    if has_esp(4):
        pytest.skip("this kernel supports ESP")
    why = host.run(kernel_features.why_no_esp)
    assert why.startswith("this kernel has no ESP with AES-GCM (Requested "), why
    assert "esp4" in why
    host.secrets["f" * 16] = bytes(32)
    result = host.execute(Verb.CREATE, EspAssociation("198.18.7.8", False, SPI, PORT, "f" * 16, 0, True))
    assert isinstance(result, Refused)
    assert "esp4" in result.hint
    assert security_objects(host) == []
