"""Tests which addresses of members a host remembers, and when it dials them."""

import pytest

from core.context import Context
from core.effects import SetTimer
from core.facts.keys import (
    ephemeral_key,
    home_key,
    last_addresses_key,
    link_key,
    node_key,
    peer_key,
    subnet_peer_key,
    underlay_key,
)
from core.facts.removed_peers import retire
from core.facts.types import (
    EphemeralRecord,
    HomeRecord,
    LastAddresses,
    LinkRecord,
    NodeRecord,
    PeerRecord,
    SubnetPeerRecord,
    UnderlayRecord,
    gone,
    put,
)
from core.mesh.connections.dial_attempts import DialAttempts
from core.mesh.connections.dialler import Dialler
from core.mesh.connections.member_backoff import MEMBER_TIMER
from core.mesh.connections.remembered_addresses import PEERS_MAX, RememberedAddresses
from core.mesh.connections.sessions import Sessions
from core.mesh.transports.own_links import OwnLinks
from core.mesh.transports.transport_selection import TransportSelection
from core.types import HostPort, PeerName
from tests.unit.core.contexts import context_of, introduce, publish, reach
from tests.unit.core.playbook import HIGH, ME, of

TARGET = HostPort("192.168.1.9", 6783)
HOME = put(home_key(), HomeRecord("10.32.0.0/24", ""))


def on_one_lan() -> Context:
    context = context_of(has_password=True)
    introduce(context, ME, HIGH)
    for peer, cidr in ((ME, "192.168.1.5/24"), (HIGH, f"{TARGET.host}/24")):
        publish(context, peer, put(underlay_key(), UnderlayRecord((cidr,), 1500, 1500, dialable=(cidr,))), HOME)
    return context


class Host:
    """A host without a password, whose links the test sets."""

    def __init__(self) -> None:
        self.context = context_of()
        introduce(self.context, ME)
        self.remembered = RememberedAddresses(self.context, OwnLinks(self.context))

    def link(self, peer: PeerName, address: str, *, outbound: bool) -> None:
        if self.context.facts.get(peer, peer_key(), PeerRecord) is None:
            publish(self.context, peer, put(peer_key(), PeerRecord("", "1", 6783, 0)), HOME)
        self.context.write(put(link_key(peer), LinkRecord(address, outbound, True, "sleeve")))
        self.remembered.update()

    def unlink(self, peer: PeerName) -> None:
        self.context.write(gone(link_key(peer), LinkRecord))
        self.remembered.update()

    def meet(self, number: int, *, outbound: bool = True) -> PeerName:
        """Have a link to another member, and lose it."""
        peer = PeerName(f"02:00:00:00:01:{number:02x}")
        self.link(peer, f"203.0.113.{number}:6783", outbound=outbound)
        self.unlink(peer)
        return peer

    def after_restart(self) -> dict[PeerName, str]:
        remembered = RememberedAddresses(self.context, OwnLinks(self.context))
        return {peer: str(address.target) for peer, address in remembered.update().latest.items()}


def dials_soon(context: Context, selected: tuple[PeerName, ...] | None) -> bool:
    context.store.write(context.facts.me, [HOME])
    dialler = Dialler(context, Sessions(context, TransportSelection(context)), DialAttempts(context))
    dialler.select(None if selected is None else dict.fromkeys(selected), frozenset())
    return MEMBER_TIMER in [timer.name for timer in of(context.effects, SetTimer)]


def test_current_link_is_known_after_a_restart_without_another_fact() -> None:
    host = Host()
    host.link(HIGH, "203.0.113.9:7000", outbound=True)
    assert not host.context.facts.has(LastAddresses)
    assert host.after_restart() == {HIGH: "203.0.113.9:7000"}


def test_member_that_dialled_through_a_nat_is_remembered_at_the_port_on_which_it_listens() -> None:
    host = Host()
    host.link(HIGH, "[2001:db8::9]:40123", outbound=False)
    host.unlink(HIGH)
    assert host.after_restart() == {HIGH: "[2001:db8::9]:6783"}


@pytest.mark.parametrize(("source", "kept"), [("203.0.113.9", "203.0.113.9:16783"), ("192.0.2.9", "192.0.2.9:6783")])
def test_forwarded_port_is_kept_until_the_member_connects_from_another_address(source: str, kept: str) -> None:
    host = Host()
    host.link(HIGH, "203.0.113.9:16783", outbound=True)
    host.link(HIGH, f"{source}:40123", outbound=False)
    host.unlink(HIGH)
    assert host.after_restart() == {HIGH: kept}


def test_the_most_recent_addresses_are_kept() -> None:
    host = Host()
    peers = [host.meet(number) for number in range(PEERS_MAX + 4)]
    assert list(host.after_restart()) == peers[::-1][:PEERS_MAX]


def test_clients_behind_nats_do_not_displace_a_server() -> None:
    host = Host()
    server = host.meet(100)
    clients = [host.meet(number, outbound=False) for number in range(PEERS_MAX + 4)]
    assert list(host.after_restart()) == [server, *clients[::-1][: PEERS_MAX - 1]]


def test_ephemeral_hosts_do_not_displace_a_permanent_one() -> None:
    host = Host()
    server = host.meet(100)
    for number in range(PEERS_MAX + 4):
        publish(host.context, host.meet(number), put(ephemeral_key(), EphemeralRecord(timeout_ms=600_000, version="1")))
    assert server in host.after_restart()


@pytest.mark.parametrize("way", ["reset", "rmpeer", "revoke"])
def test_address_of_a_former_member_is_deleted(way: str) -> None:
    host = Host()
    peer = host.meet(1)
    if way == "reset":
        publish(host.context, peer, gone(home_key(), HomeRecord))
    elif way == "rmpeer":
        host.context.write(retire(host.context, peer, ()))
    else:
        host.context.excluded = (peer,)
    assert host.after_restart() == {}
    assert not host.context.facts.has(LastAddresses)


def test_malformed_entries_are_dropped() -> None:
    host = Host()
    peer = host.meet(1)
    record = LastAddresses(("", "x", f"{HIGH} [[", f"{peer} 192.0.2.1:1"), (" ",))
    host.context.publisher.publish(last_addresses_key(), record)
    assert host.after_restart() == {peer: "192.0.2.1:1"}


@pytest.mark.parametrize("is_listed", [False, True])
def test_node_that_was_deleted_from_the_cluster_is_not_dialled(is_listed: bool) -> None:
    host = Host()
    for peer, uid in ((ME, "ours"), (host.meet(1), "theirs")):
        publish(host.context, peer, put(node_key(), NodeRecord("cluster", uid, uid, 1)))
    host.context.nodes = ("ours", "theirs") if is_listed else ("ours",)
    assert dials_soon(host.context, None) == is_listed


@pytest.mark.parametrize("by_shared_subnet", [False, True])
def test_host_with_a_public_address_remembers_a_link_as_one_kind(by_shared_subnet: bool) -> None:
    context = on_one_lan()
    context.write(put(link_key(HIGH), LinkRecord(str(TARGET), True, True, "fastdp", by_shared_subnet=by_shared_subnet)))
    remembered = RememberedAddresses(context, OwnLinks(context)).update()
    assert remembered.on_subnets == ({HIGH: TARGET} if by_shared_subnet else {})
    assert remembered.latest == ({} if by_shared_subnet else {HIGH: (TARGET, True)})


@pytest.mark.parametrize("is_on_lan", [False, True])
@pytest.mark.parametrize("is_reachable", [False, True])
def test_large_network_dials_a_remembered_peer_only_while_it_is_unreachable(
    is_on_lan: bool, is_reachable: bool
) -> None:
    context = on_one_lan()
    on_lan = put(subnet_peer_key(HIGH), SubnetPeerRecord(str(TARGET)))
    context.write(on_lan if is_on_lan else put(last_addresses_key(), LastAddresses((f"{HIGH} {TARGET}",), ())))
    reach(context, *[HIGH] * is_reachable)
    assert dials_soon(context, ()) != is_reachable


@pytest.mark.parametrize(("members", "remembered"), [(15, 15), (16, 16), (17, 16), (20, 16)])
def test_at_most_16_members_are_remembered_on_shared_subnets(members: int, remembered: int) -> None:
    context = on_one_lan()
    for number in range(100, 100 + members):
        peer, cidr = PeerName(f"02:00:00:00:01:{number:02x}"), f"192.168.1.{number}/24"
        introduce(context, peer)
        publish(context, peer, put(underlay_key(), UnderlayRecord((cidr,), 1500, 1500, dialable=(cidr,))), HOME)
        link = LinkRecord(f"192.168.1.{number}:6783", True, True, "fastdp", by_shared_subnet=True)
        context.write(put(link_key(peer), link))
    assert len(RememberedAddresses(context, OwnLinks(context)).update().on_subnets) == remembered
