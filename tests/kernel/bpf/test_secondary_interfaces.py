"""Tests the programs on a container's veth pairs to Docker's bridges, and how the driver maintains them."""

import contextlib
import errno
import socket
from collections.abc import Iterator, Sequence
from dataclasses import replace

import pytest

from core.kernel.objects import ContainerVeth, Done, Op, Verb
from core.kernel.policy_objects import (
    HOST_RESOLVERS,
    NO_SET,
    PUBLISHED_PORTS,
    UNCOVERED,
    AddressClass,
    BlockClass,
    BridgeClass,
    ClassId,
    Coverage,
    DropReason,
    PolicyChange,
    PolicyPort,
    PolicyRule,
    SetId,
)
from core.kernel.scope import Part
from datapath.bpf.secondary_interfaces import SecondaryInterfaces
from datapath.monitor import Monitor
from datapath.netlink.interfaces import Interface
from sim.world.kernel import FakeKernel
from tests.kernel.bridged_container import (
    ARRIVED_S,
    DENY_ALL,
    GATEWAY,
    LOST_S,
    ONLY_PORT,
    OTHER_PORT,
    PORT,
    UDP,
    BridgedHost,
    Container,
    assert_sends,
    bound,
    receives,
)
from tests.kernel.datapath_world import MEMBERSHIP, MTU, devices, endpoint, ip
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
RESOLVER, OTHER_SERVER = "192.0.2.53", "192.0.2.54"
WITH_RESOLVERS = SetId(9)


@pytest.fixture(scope="module")
def host() -> Iterator[BridgedHost]:
    created = BridgedHost()
    created.run(lambda: created.driver._programs).secondaries._resolvers = lambda: (RESOLVER,)
    created.create(PolicyChange((PolicyRule(WITH_RESOLVERS, HOST_RESOLVERS, 0, 0, 0, is_allowed=True),), ()))
    yield created
    created.remove()


def has_programs(container: Container) -> bool:
    return "from_secondary" in container.host.sh("tc", "filter", "show", "dev", container.secondary, "ingress").stdout


@pytest.mark.parametrize(("ingress", "egress"), [(True, True), (True, False), (False, True), (False, False)])
def test_only_the_covered_directions_are_restricted(host: BridgedHost, ingress: bool, egress: bool) -> None:
    container, neighbour = host.container(), host.container()
    container.enforce(DENY_ALL, DENY_ALL, ingress=ingress, egress=egress)
    assert_sends(neighbour, container, container.address, arrives=not ingress)
    assert_sends(container, neighbour, neighbour.address, arrives=not egress)
    assert_sends(container, host, GATEWAY, arrives=not egress)
    assert (has_programs(container), has_programs(neighbour)) == (ingress or egress, False)


def test_verdict_of_the_sender_does_not_count_at_the_receiver(host: BridgedHost) -> None:
    client, server = host.container(), host.container()
    client.enforce(DENY_ALL, ONLY_PORT)
    server.enforce(DENY_ALL, DENY_ALL)
    assert_sends(client, server, server.address, arrives=False)


def test_replies_pass_until_the_connection_is_denied(host: BridgedHost) -> None:
    client, server = host.container(), host.container()
    client.enforce(DENY_ALL, DENY_ALL, egress=False)
    with bound(client, client.address) as own, bound(server, server.address, OTHER_PORT) as other:
        own.sendto(b"x", other.getsockname())
        assert receives(other, is_expected=True)
        other.sendto(b"x", own.getsockname())
        assert receives(own, is_expected=True)
        client.enforce(DENY_ALL, DENY_ALL)
        other.sendto(b"x", own.getsockname())
        assert not receives(own, is_expected=False)


@pytest.mark.parametrize(
    ("block", "from_host", "from_neighbour"), [("172.16.0.0/12", False, True), ("127.0.0.1/32", True, False)]
)
def test_bridges_own_address_counts_as_localhost(
    host: BridgedHost, block: str, from_host: bool, from_neighbour: bool
) -> None:
    container, neighbour, number = host.container(), host.container(), 20 + from_host
    rule = PolicyRule(SetId(number), ClassId(number), 0, 0, 0, is_allowed=True)
    host.create(PolicyChange((rule, BlockClass(block, ClassId(number))), ()))
    container.enforce(SetId(number), NO_SET, egress=False)
    assert_sends(host, container, container.address, arrives=from_host)
    assert_sends(neighbour, container, container.address, arrives=from_neighbour)


def test_client_with_an_address_of_the_overlay_is_dropped_but_its_replies_are_not(host: BridgedHost) -> None:
    container, neighbour = host.container(), host.container()
    host.create(PolicyChange((AddressClass(neighbour.address, ClassId(5)),), ()))
    container.enforce(ONLY_PORT, NO_SET, egress=False)
    assert_sends(neighbour, container, container.address, arrives=False)
    with bound(container, container.address) as own, bound(neighbour, neighbour.address, PORT) as other:
        own.sendto(b"x", other.getsockname())
        assert receives(other, is_expected=True)
        other.sendto(b"x", own.getsockname())
        assert receives(own, is_expected=True)


def test_only_dns_queries_to_the_hosts_servers_are_exempt_if_the_set_says_so(host: BridgedHost) -> None:
    container = host.container()
    ip(host, f"addr add {RESOLVER} dev lo", f"addr add {OTHER_SERVER} dev lo")
    ip(container, f"route add default via {GATEWAY}")
    container.enforce(DENY_ALL, DENY_ALL)
    assert_sends(container, host, RESOLVER, port=53, arrives=False)
    container.enforce(DENY_ALL, WITH_RESOLVERS)
    assert_sends(container, host, RESOLVER, port=53, arrives=True)
    assert_sends(container, host, RESOLVER, port=54, arrives=False)
    assert_sends(container, host, OTHER_SERVER, port=53, arrives=False)
    with bound(host, RESOLVER, 53) as server, bound(container, container.address, 999) as own:
        server.sendto(b"x", own.getsockname())
        assert not receives(own, is_expected=False)


def test_new_pair_is_reported_and_covered_as_in_the_fake_kernel(host: BridgedHost) -> None:
    container, uncovered = host.container(is_bridged=False), host.container(is_bridged=False)
    container.enforce(DENY_ALL, DENY_ALL, ingress=False)
    fake, key = FakeKernel(), (container.name, "ethwe")
    pair = ContainerVeth(*key, container.port.host_ifname, container.path, "02:00:00:00:00:09", MTU)
    for item in (*devices(1), pair, container.port):
        assert fake.execute(Op(Verb.CREATE, item)) == Done()
    monitor = host.run(lambda: Monitor(is_covered=host.driver.is_covered))
    reported: list[str] = []

    uncovered.connect_to_bridge()
    container.connect_to_bridge()
    assert fake.add_secondary(key) == pair
    eventually(lambda: reported.extend(host.run(monitor.read).interfaces) or reported)
    monitor.close()
    assert reported == [container.port.host_ifname]
    outdated = replace(container.port, is_intact=False)
    assert outdated in fake.observe()
    assert outdated in host.run(lambda: host.driver.observe_scope(Part(tuple(reported))))

    for verb, coverage in ((Verb.CHANGE, Coverage(ingress=False, egress=True)), (Verb.REMOVE, UNCOVERED)):
        assert host.execute(verb, container.port) == fake.execute(Op(verb, container.port)) == Done()
        assert (container.port in host.observe()) == (container.port in fake.observe()) == coverage.egress
        assert (fake.secondaries[key], has_programs(container)) == (coverage, coverage.egress)


def test_pair_that_was_covered_before_it_joined_its_bridge_gets_the_bridges_address(host: BridgedHost) -> None:
    container, neighbour = host.container(is_bridged=False), host.container()
    rule = PolicyRule(SetId(40), ClassId(40), 0, 0, 0, is_allowed=True)
    host.create(PolicyChange((rule, BlockClass("172.16.0.0/12", ClassId(40))), ()))
    ip(host, f"link add {container.secondary} type veth peer name eth0 netns {container.name}")
    container.enforce(SetId(40), NO_SET, egress=False)
    assert has_programs(container)

    with contextlib.closing(host.run(lambda: Monitor(is_covered=host.driver.is_covered))) as monitor:
        ip(host, f"link set {container.secondary} master docker0 up")
        ip(container, f"addr add {container.address}/16 dev eth0", "link set eth0 up")
        eventually(lambda: container.port.host_ifname in host.run(monitor.read).interfaces)
    assert not container.observed().is_intact

    assert host.execute(Verb.CHANGE, container.port) == Done()
    assert container.observed().is_intact
    assert_sends(neighbour, container, container.address, arrives=True)
    assert_sends(host, container, container.address, arrives=False)


def test_deleted_filter_is_noticed(host: BridgedHost) -> None:
    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL)
    assert host.sh("tc", "filter", "delete", "dev", container.secondary, "egress").returncode == 0
    assert not container.observed().is_intact


def test_interrupted_change_of_the_coverage_is_noticed(host: BridgedHost, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOMEM, "no memory")

    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL, egress=False)
    wider = replace(container.port, covers_egress=True)
    with monkeypatch.context() as patch:
        patch.setattr(SecondaryInterfaces, "_cover", fail)
        assert host.execute(Verb.CHANGE, wider) != Done()
    assert_sends(container, host, GATEWAY, arrives=True)
    assert container.observed() == replace(wider, is_intact=False)


def test_another_interface_of_the_container_takes_over(host: BridgedHost) -> None:
    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL)
    second = ContainerVeth(
        container.name, "ethwe1", "vethwepl00000ff", container.path, "02:00:00:00:03:01", MTU, membership=MEMBERSHIP
    )
    port = PolicyPort(container.name, "ethwe1", second.host_ifname, DENY_ALL, DENY_ALL, (), False, True, True)
    host.create(second, port)
    assert host.execute(Verb.REMOVE, endpoint(container, int(container.secondary[4:]), "10.32.0.1/12")[0]) == Done()
    assert_sends(container, host, GATEWAY, arrives=False)
    assert port in host.observe()

    ip(host, f"link delete {second.host_ifname}")
    host.observe()
    assert not has_programs(container)


def test_client_with_an_address_of_the_overlay_cannot_open_a_known_connection_again(host: BridgedHost) -> None:
    container, neighbour = host.container(), host.container()
    rule = PolicyRule(SetId(30), ClassId(30), 0, 0, 0, is_allowed=True)
    host.create(PolicyChange((rule, AddressClass(neighbour.address, ClassId(30))), ()))
    container.enforce(SetId(30), NO_SET, egress=False)

    def connect(client: Container, port: int, server: tuple[str, int]) -> int:
        with client.run(socket.socket) as sock:
            sock.bind((client.address, port))
            sock.settimeout(LOST_S if client is neighbour else ARRIVED_S)
            return sock.connect_ex(server)

    assert connect(container, 5000, (neighbour.address, 6000)) == errno.ECONNREFUSED
    assert connect(neighbour, 6000, (container.address, 5000)) == errno.EAGAIN


def test_vlan_tag_does_not_hide_a_packet(host: BridgedHost) -> None:
    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL)
    with container.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as sock:
        # The veth pair reports the drop to nobody, so the log shows it.
        sock.sendto(bytes.fromhex("ffffffffffff 020000000099 8100 0005 0800") + bytes(50), ("eth0", 0))
    eventually(lambda: DropReason.NOT_IP in [drop.reason for drop in host.run(host.driver.policy_drops)])


def test_bridges_ipv6_address_counts_as_localhost_too(host: BridgedHost) -> None:
    ip(host, "addr add fd00:17::1/64 dev docker0 nodad")
    container = host.container()
    ip(container, "addr add fd00:17::2/64 dev eth0 nodad")
    container.enforce(DENY_ALL, NO_SET, egress=False)
    with host.run(lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) as sock:
        sock.sendto(b"x", ("fd00:17::2", 666))
    eventually(lambda: ("127.0.0.1", 666) in [(drop.source, drop.port) for drop in host.run(host.driver.policy_drops)])


def test_broadcast_frame_is_no_reply(host: BridgedHost) -> None:
    container, neighbour = host.container(), host.container()
    container.enforce(DENY_ALL, NO_SET, egress=False)
    ip(neighbour, f"neigh replace {container.address} lladdr ff:ff:ff:ff:ff:ff dev eth0")
    with bound(container, container.address) as own, bound(neighbour, neighbour.address, PORT) as other:
        own.sendto(b"x", other.getsockname())
        assert receives(other, is_expected=True)
        other.sendto(b"x", own.getsockname())
        assert not receives(own, is_expected=False)


def test_connection_that_passes_while_the_coverage_grows_is_evaluated_again(
    host: BridgedHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL, egress=False)
    secondaries = host.driver._programs.secondaries
    with bound(container, container.address) as own, bound(host, GATEWAY, PORT) as other:

        def send_first(primary: int, coverage: Coverage) -> None:
            own.sendto(b"x", other.getsockname())
            assert receives(other, is_expected=True)
            SecondaryInterfaces.set(secondaries, primary, coverage)

        with monkeypatch.context() as patch:
            patch.setattr(secondaries, "set", send_first)
            container.enforce(DENY_ALL, DENY_ALL)
        own.sendto(b"x", other.getsockname())
        assert not receives(other, is_expected=False)


def test_container_keeps_the_dns_servers_of_its_start(host: BridgedHost, monkeypatch: pytest.MonkeyPatch) -> None:
    container, secondaries = host.container(), host.driver._programs.secondaries
    for servers in ((GATEWAY,), ()):
        monkeypatch.setattr(secondaries, "_resolvers", lambda servers=servers: servers)
        container.enforce(DENY_ALL, WITH_RESOLVERS)
        assert_sends(container, host, GATEWAY, port=53, arrives=True)


@pytest.mark.parametrize(
    ("is_published", "block"),
    [(True, "127.0.0.1/32"), (True, "172.16.0.0/12"), (True, "192.0.2.0/24"), (False, "192.0.2.0/24")],
)
def test_published_port_opens_a_flow_only_to_a_peer_that_it_admits(
    host: BridgedHost, is_published: bool, block: str
) -> None:
    server, is_admitted = host.container(), block.startswith("127.")
    number = 60 + 2 * is_admitted + is_published
    published = PolicyRule(
        SetId(number), PUBLISHED_PORTS, UDP, PORT if is_published else OTHER_PORT, 16, is_allowed=True
    )
    admitting = PolicyRule(SetId(number), ClassId(number), 0, 0, 0, is_allowed=True)
    host.create(PolicyChange((published, admitting, BlockClass(block, ClassId(number))), ()))
    server.enforce(SetId(number), NO_SET, egress=False)
    with bound(server, server.address, PORT) as own, bound(host, GATEWAY) as client:
        own.sendto(b"x", client.getsockname())
        client.sendto(b"x", own.getsockname())
        is_expected = is_admitted or not is_published
        assert receives(own, is_expected=is_expected) == is_expected


def admit_neighbour(host: BridgedHost, neighbour: Container, number: int) -> SetId:
    """Return a set that allows only the class of a container on the bridge."""
    rule = PolicyRule(SetId(number), ClassId(number), 0, 0, 0, is_allowed=True)
    host.create(PolicyChange((rule, BridgeClass(neighbour.address, ClassId(number))), ()))
    neighbour.port = replace(neighbour.port, bridge_addresses=(neighbour.address,))
    neighbour.enforce(NO_SET, NO_SET, ingress=False, egress=False)
    return rule.set_id


def test_selectors_match_a_neighbour_in_both_directions(host: BridgedHost) -> None:
    site, proxy, stranger = host.container(), host.container(), host.container()
    only_proxy = admit_neighbour(host, proxy, 50)
    site.enforce(only_proxy, only_proxy)
    for other, arrives in ((proxy, True), (stranger, False)):
        assert_sends(other, site, site.address, arrives=arrives)
        assert_sends(site, other, other.address, arrives=arrives)
    host.restart()
    assert (proxy.observed(), has_programs(proxy)) == (proxy.port, False)
    assert_sends(proxy, site, site.address, arrives=True)


def test_next_holder_of_a_neighbours_address_does_not_inherit_its_class(host: BridgedHost) -> None:
    site, proxy, heir = host.container(), host.container(), host.container(is_bridged=False)
    site.enforce(admit_neighbour(host, proxy, 51), NO_SET, egress=False)
    ip(host, f"link delete {proxy.secondary}")
    heir.address = proxy.address
    heir.connect_to_bridge()
    assert_sends(heir, site, site.address, arrives=False)


def test_neighbours_new_pair_is_reported_and_gets_its_class(host: BridgedHost) -> None:
    site, proxy = host.container(), host.container()
    site.enforce(admit_neighbour(host, proxy, 52), NO_SET, egress=False)
    ip(host, f"link delete {proxy.secondary}")
    with contextlib.closing(host.run(lambda: Monitor(is_covered=host.driver.is_covered))) as monitor:
        proxy.connect_to_bridge()
        eventually(lambda: proxy.port.host_ifname in host.run(monitor.read).interfaces)
    assert not proxy.observed().is_intact
    assert host.execute(Verb.CHANGE, proxy.port) == Done()
    assert proxy.observed() == proxy.port
    assert_sends(proxy, site, site.address, arrives=True)

    assert host.execute(Verb.CHANGE, replace(proxy.port, bridge_addresses=())) == Done()
    assert_sends(proxy, site, site.address, arrives=False)


def test_running_flow_ends_when_a_neighbour_loses_its_address(
    host: BridgedHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, proxy, sources = host.container(), host.container(), host.driver._programs.bridge_sources
    site.enforce(admit_neighbour(host, proxy, 53), NO_SET, egress=False)
    set_sources = sources.set

    def set_after_a_datagram(primary: Interface, addresses: Sequence[str]) -> bool:
        client.sendto(b"x", own.getsockname())
        assert receives(own, is_expected=True)
        return set_sources(primary, addresses)

    with bound(site, site.address, PORT) as own, bound(proxy, proxy.address) as client:
        monkeypatch.setattr(sources, "set", set_after_a_datagram)
        assert host.execute(Verb.CHANGE, replace(proxy.port, bridge_addresses=())) == Done()
        client.sendto(b"x", own.getsockname())
        assert not receives(own, is_expected=False)


def test_next_agent_inherits_the_coverage_and_reset_removes_it(host: BridgedHost) -> None:
    container = host.container()
    container.enforce(DENY_ALL, DENY_ALL)
    host.restart()
    assert container.observed() == container.port
    assert_sends(container, host, GATEWAY, arrives=False)
    host.run(host.driver.remove_all)
    assert not has_programs(container)
