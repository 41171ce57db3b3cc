"""Tests that the container MTU follows the smallest underlay MTU of all hosts."""

from core.events import AttachRequested, UnderlayChanged
from core.facts.keys import link_key, peer_key, underlay_key
from core.facts.types import LinkRecord, PeerRecord, UnderlayRecord, put
from core.kernel.objects import Op, Verb
from core.mesh.transports.underlay_and_mtu import MTU_RAISE_TIMER
from crdt.fact import Origin
from tests.unit.core.busy_host import INCARNATION, BusyHost
from tests.unit.core.playbook import LOW, ME, Playbook, config

AUTO_MTU = config(datapath=True, learns_mtu=True)


class Host(BusyHost):
    def set_underlay_mtu(self, mtu_max: int) -> None:
        self.process(self.book.happens(UnderlayChanged(("192.0.2.1/24",), mtu_max)))
        self.settle()

    def receive_peer_mtu(self, mtu_max: int) -> None:
        link = put(link_key(ME), LinkRecord("192.0.2.1:6783", True, True, "fastdp"))
        peer = put(peer_key(), PeerRecord("low", "0.5.0", 6783, 0))
        self.hears(Origin(LOW, 1), [link, peer, put(underlay_key(), UnderlayRecord((), mtu_max, mtu_max))])

    def fire_raise_timer(self) -> None:
        self.process(self.book.fire_timer(MTU_RAISE_TIMER))
        self.settle()

    def mtus(self) -> set[int]:
        return {item.mtu for item in self.kernel.observe() if hasattr(item, "mtu")}


def test_mtu_is_lowered_immediately_in_place_and_raised_after_a_delay() -> None:
    host, ops = Host(AUTO_MTU), list[Op]()
    host.kernel.fail = ops.append
    host.set_underlay_mtu(1296)
    assert host.mtus() == {1296}
    assert {op.verb for op in ops} == {Verb.CHANGE}
    host.set_underlay_mtu(1376)
    assert host.mtus() == {1296}
    host.fire_raise_timer()
    assert host.mtus() == {1376}


def test_smallest_mtu_of_any_host_applies_and_survives_a_restart() -> None:
    host = Host(AUTO_MTU)
    host.set_underlay_mtu(1376)
    host.receive_peer_mtu(1156)
    assert host.mtus() == {1156}
    store = host.book.replica.store
    journal = tuple(store.delta_for(origin, 0) for origin in store.origins())
    assert Playbook(AUTO_MTU, journal, INCARNATION).replica.config.mtu == 1156


def test_jumbo_mtu_is_used_only_if_all_hosts_support_it() -> None:
    host = Host(AUTO_MTU)
    host.set_underlay_mtu(8876)
    for peer_mtu, mtu in ((0, 1376), (8876, 8876)):
        host.receive_peer_mtu(peer_mtu)
        host.fire_raise_timer()
        assert host.mtus() == {mtu}


def test_explicitly_configured_mtu_ignores_the_underlay() -> None:
    host = Host()
    host.set_underlay_mtu(1296)
    host.receive_peer_mtu(1156)
    assert host.mtus() == {1376}


def test_mtu_is_at_least_576_for_ipv4_and_1280_for_ipv6() -> None:
    host = Host(AUTO_MTU)
    host.set_underlay_mtu(1376)
    host.receive_peer_mtu(-5)
    assert host.mtus() == {576}
    host.send_request(lambda request: AttachRequested(request, "c2", "ethwe", "/run/netns/c2", ("fd00::7/64",), True))
    assert host.mtus() == {1280}
