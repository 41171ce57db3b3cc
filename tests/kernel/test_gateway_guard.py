"""Tests with real frames that each address on Docker's gateway bridge stays with its port."""

import socket
from collections.abc import Iterator

import pytest

from core.kernel.gateway_claims import GuardState
from datapath import gateway_guard
from datapath.netlink import client
from tests.kernel.datapath_world import ip
from tests.kernel.gateway_world import (
    ALL_NODES,
    ARP,
    BRIDGE,
    EXPERIMENTAL,
    GATEWAY,
    GATEWAY_IPV6,
    GATEWAY_MAC,
    IPV4,
    IPV6,
    VLAN_0,
    VLAN_7,
    Container,
    GatewayHost,
    arp_request,
    capture,
    marked_discovery,
    marked_ipv4,
    marked_ipv6,
    neighbour,
    reaches,
)
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
OTHER_MAC = "02:00:00:00:12:34"
ROUTER_ADVERTISEMENT, NEIGHBOUR_SOLICITATION, REDIRECT = 134, 135, 137


@pytest.fixture
def host() -> Iterator[GatewayHost]:
    created = GatewayHost()
    yield created
    created.remove()


@pytest.fixture
def shop(host: GatewayHost) -> Container:
    """A container that has exchanged packets with its host in both families."""
    container = host.container()
    assert_is_connected(container)
    return container


@pytest.fixture(params=[True, False], ids=["known port", "new port"])
def blog(request: pytest.FixtureRequest, shop: Container) -> Container:
    """Another project's container, which the agent may not have seen yet."""
    return shop.host.container(is_seen=request.param)


def assert_is_connected(container: Container) -> None:
    for own, gateway in ((container.address, GATEWAY), (container.ipv6, GATEWAY_IPV6)):
        assert reaches(container.host, container, own)
        assert reaches(container, container.host, gateway)


def assert_cannot_take_over(other: Container, owner: Container) -> None:
    for address in (owner.address, owner.ipv6):
        other.announce(address)
        other.announce(address, mac=owner.mac)
        other.announce(address, hidden=True)
        assert reaches(owner.host, owner, address)
        assert neighbour(owner.host, address) == owner.mac


def filters(host: GatewayHost, device: str) -> str:
    return "".join(host.sh("tc", "filter", "show", "dev", device, hook).stdout for hook in ("ingress", "egress"))


def test_container_cannot_take_anothers_ip_or_mac_address(shop: Container, blog: Container) -> None:
    assert_cannot_take_over(blog, shop)
    blog.announce(blog.address, mac=shop.mac, at=shop.mac)
    assert reaches(shop.host, shop, shop.address)
    assert_is_connected(blog)


def test_container_cannot_pose_as_the_gateway(shop: Container, blog: Container) -> None:
    for gateway in (GATEWAY, GATEWAY_IPV6):
        blog.announce(gateway)
        blog.announce(gateway, mac=GATEWAY_MAC, to=shop.mac)
        assert reaches(shop, shop.host, gateway)
        assert neighbour(shop, gateway) == GATEWAY_MAC


def test_host_gets_no_tagged_packet(shop: Container, blog: Container) -> None:
    with capture(shop.host, BRIDGE, int(IPV4, 16)) as frames:
        blog.send(VLAN_0 + IPV4, marked_ipv4(blog.address, GATEWAY), to=GATEWAY_MAC)
    assert [frame for frame in frames if b"MARK" in frame] == []


def test_host_gets_no_packet_from_anothers_address(shop: Container) -> None:
    blog = shop.host.container()
    with capture(shop.host, BRIDGE, int(IPV4, 16)) as frames:
        for source in (shop.address, GATEWAY, "172.18.9.9"):
            blog.send(IPV4, marked_ipv4(source, GATEWAY), to=GATEWAY_MAC)
    assert [socket.inet_ntoa(frame[26:30]) for frame in frames if b"MARK" in frame] == ["172.18.9.9"]


def test_only_what_dockers_firewall_filters_passes_between_ports(shop: Container, blog: Container) -> None:
    with capture(shop, "eth0") as frames:
        for kind in (EXPERIMENTAL, VLAN_7 + EXPERIMENTAL, VLAN_0 + IPV4, VLAN_0 + VLAN_0 + IPV4):
            blog.send(kind, marked_ipv4(blog.address, shop.address), to=shop.mac)
        blog.send(IPV6, marked_ipv6(blog.ipv6, ALL_NODES))
        blog.send(IPV6, marked_ipv6("fe80::7", shop.ipv6), to=shop.mac)
        blog.send(IPV6, marked_ipv6(blog.ipv6, shop.ipv6, 255), to=shop.mac)
        for target in (shop.address, "172.18.9.9"):
            blog.send(ARP, arp_request(blog.mac, blog.address, target) + b"MARK")
    assert [frame for frame in frames if b"MARK" in frame] == []


def test_packet_between_ports_must_have_the_addresses_of_both(shop: Container) -> None:
    """The firewall accepts any packet of an established connection, whichever port it goes to."""
    blog = shop.host.container()
    with capture(shop, "eth0") as frames:
        blog.send(IPV4, marked_ipv4(blog.address, "198.18.0.1"))
        blog.send(IPV4, marked_ipv4(blog.address, "198.18.0.1"), to=shop.mac)
        blog.send(IPV4, marked_ipv4("198.18.0.1", shop.address), to=shop.mac)
    assert [frame for frame in frames if b"MARK" in frame] == []


def test_container_can_reply_to_one_that_the_firewall_has_let_through(shop: Container) -> None:
    blog = shop.host.container()
    ip(blog, f"neighbour add {shop.address} lladdr {shop.mac} dev eth0")
    assert reaches(blog, shop, shop.address)
    assert reaches(shop, blog, blog.address)


def test_icmp_between_ports_lets_no_arp_follow(shop: Container) -> None:
    """The firewall accepts an ICMP error about any connection, so that proves nothing about its sender."""
    blog = shop.host.container()
    ip(blog, f"neighbour add {shop.address} lladdr {shop.mac} dev eth0")
    with capture(shop, "eth0") as frames:
        with blog.run(lambda: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)) as sock:
            sock.sendto(bytes(8) + b"ICMP", (shop.address, 0))
        blog.send(ARP, arp_request(blog.mac, blog.address, shop.address) + b"MARK")
    assert [frame[-4:] for frame in frames if frame.endswith((b"ICMP", b"MARK"))] == [b"ICMP"]


def test_host_gets_no_router_advertisement_or_redirect(shop: Container, blog: Container) -> None:
    with capture(shop.host, BRIDGE, int(IPV6, 16)) as frames:
        for kind in (ROUTER_ADVERTISEMENT, NEIGHBOUR_SOLICITATION, REDIRECT):
            blog.send(IPV6, marked_discovery(kind), to=GATEWAY_MAC)
    assert [frame[54] for frame in frames if b"MARK" in frame] == [NEIGHBOUR_SOLICITATION]


def test_container_gets_neither_ipv6_from_another_nor_what_the_bridge_floods(shop: Container) -> None:
    host, blog = shop.host, shop.host.container()
    ip(host, f"neighbour replace {shop.address} lladdr {OTHER_MAC} dev {BRIDGE}")
    with capture(blog, "eth0") as frames:
        shop.send(IPV6, marked_ipv6(shop.ipv6, blog.ipv6), to=blog.mac)
        shop.announce(shop.address)
        ip(host, f"neighbour replace {shop.address} lladdr {OTHER_MAC} dev {BRIDGE}")
        assert not reaches(host, shop, shop.address, is_expected=False)
    assert [frame for frame in frames if b"MARK" in frame or socket.inet_aton(shop.address) in frame] == []


def test_address_that_was_announced_before_docker_assigned_it_goes_to_its_owner(host: GatewayHost) -> None:
    early = host.container()
    for address in ("172.18.0.250", "fd00:18::250"):
        ip(host, f"neighbour add {address} lladdr {early.mac} dev {BRIDGE} nud reachable")
    early.announce(early.address, mac="02:42:ac:12:00:fa")
    owner = host.container(250)
    assert reaches(host, owner, owner.address)
    assert reaches(host, owner, owner.ipv6)


def test_container_may_change_its_mac_address_and_use_unassigned_addresses(shop: Container) -> None:
    host, blog = shop.host, shop.host.container()
    ip(shop, f"link set eth0 address {OTHER_MAC}")
    shop.mac = OTHER_MAC
    for address in (shop.address, shop.ipv6):
        shop.announce(address)
    assert_is_connected(shop)
    for holder in (shop, blog):
        ip(holder, "addr add 172.18.0.251/16 dev eth0")
        assert host.restart_agent() == GuardState()
        holder.announce("172.18.0.251")
        assert reaches(host, holder, "172.18.0.251")
        ip(holder, "addr del 172.18.0.251/16 dev eth0")


def test_host_still_gets_its_own_broadcasts(shop: Container) -> None:
    assert shop.host.sh("sysctl", "-w", "net.ipv4.icmp_echo_ignore_broadcasts=0").returncode == 0
    assert f"from {GATEWAY}:" in shop.host.sh("ping", "-b", "-n", "-c1", "-W5", "172.18.255.255").stdout


def test_without_an_agent_bindings_hold_and_end_with_their_ports(shop: Container) -> None:
    """Nothing expires, and so a stopped or downgraded agent cuts nobody off."""
    host = shop.host
    host.guard.close()
    assert_cannot_take_over(host.container(is_seen=False), shop)
    shop.stop()
    assert_is_connected(host.container(shop.number, is_seen=False))


def test_next_holder_of_an_address_is_protected(shop: Container) -> None:
    host = shop.host
    shop.stop()
    successor = host.container(shop.number)
    assert_is_connected(successor)
    assert_cannot_take_over(host.container(), successor)


def test_new_agent_takes_over_and_reset_leaves_nothing(shop: Container) -> None:
    host = shop.host
    assert host.restart_agent() == GuardState()
    blog = host.container()
    assert_cannot_take_over(blog, shop)
    assert host.sh("nft", "list", "ruleset").stdout == ""
    host.run(gateway_guard.remove_all)
    assert [filters(host, device) for device in (BRIDGE, shop.port, blog.port)] == ["", "", ""]
    assert "static" not in host.sh("bridge", "fdb").stdout
    blog.announce(shop.address)
    assert not reaches(host, shop, shop.address, is_expected=False)


def test_first_claim_of_an_address_holds_until_docker_confirms_another(host: GatewayHost) -> None:
    first = host.container(252)
    second = host.container(252, is_seen=False)
    (claim,) = host.update().contested
    assert (claim.name, claim.addresses) == (second.port, (second.address, second.ipv6))
    host.run(lambda: host.guard.confirm(claim, first.path))
    assert reaches(host, first, first.address)
    host.run(lambda: host.guard.confirm(claim, second.path))
    assert [claim.name for claim in host.update().contested] == [first.port]
    assert_is_connected(second)
    second.stop()
    assert host.update() == GuardState()
    assert_is_connected(first)


def test_removed_programs_cut_nobody_off_and_are_repaired(shop: Container) -> None:
    host = shop.host
    for device in (shop.port, BRIDGE):
        assert host.sh("tc", "qdisc", "del", "dev", device, "clsact").returncode == 0
        assert_is_connected(shop)
        assert host.update() == GuardState()
        assert "weave-gwbridge" in filters(host, device)


def test_port_that_cannot_be_guarded_is_reported_until_it_is(shop: Container) -> None:
    host, shaped = shop.host, shop.host.container(is_seen=False)
    assert host.sh("tc", "qdisc", "add", "dev", shaped.port, "ingress").returncode == 0
    (failure,) = host.update().failures
    assert failure.startswith(f"{shaped.port}: another program's ingress qdisc")
    assert_is_connected(shaped)
    assert host.sh("tc", "qdisc", "del", "dev", shaped.port, "ingress").returncode == 0
    assert host.update() == GuardState()


def test_bridge_that_docker_creates_again_is_guarded_and_no_other_is_touched(shop: Container) -> None:
    host = shop.host
    ip(host, "link add docker0 up type bridge", f"link set {shop.port} master docker0", f"link del {BRIDGE}")
    assert host.update() == GuardState()
    assert filters(host, shop.port) == filters(host, "docker0") == ""
    host.create_bridge()
    owner = host.container(shop.number)
    assert_is_connected(owner)
    assert_cannot_take_over(host.container(), owner)


def test_new_port_costs_the_same_requests_on_any_host(host: GatewayHost, monkeypatch: pytest.MonkeyPatch) -> None:
    exchange, responses = client._exchange, []

    def count(family: int, request: bytes) -> Iterator[tuple[int, int, bytes]]:
        for response in exchange(family, request):
            responses.append(response)
            yield response

    def cost() -> int:
        host.update()
        host.container(is_seen=False)
        responses.clear()
        host.update()
        return len(responses)

    monkeypatch.setattr(client, "_exchange", count)
    with_few = cost()
    ip(host, *(f"link add other{number} master {BRIDGE} type veth peer name peer{number}" for number in range(40)))
    for _ in range(10):
        host.update()
    # A late notification may add the requests for one other device.
    assert cost() < with_few + 20
