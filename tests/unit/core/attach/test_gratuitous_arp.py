"""Tests when gratuitous ARP is sent for a container's new address."""

from __future__ import annotations

import random

from core.attach.gratuitous_arp import ATTACHMENTS_MAX, BURST_MAX, BURST_MS, CACHED_MS, TIMER, GratuitousArp
from core.context import Context, FixedNetwork
from core.effects import Announce, Effect, SetTimer
from core.events import AttachRequested, DetachRequested, OpsDone, PathUp, TimerFired
from core.facts.index import FactIndex
from core.facts.keys import attachment_key, link_key
from core.facts.types import AttachmentRecord, LinkRecord, put
from core.kernel.objects import BroadcastTree, ContainerAddress, Done, Op, OpResult, RetryLater, Verb, VxlanPort
from core.kernel.plan import AttachmentId
from core.types import Instant, PeerName, ShortId
from crdt.fact import Fact, Origin
from crdt.store import Store
from sim.world.kernel import FakeKernel
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import HIGH, LOW, ME, config

BOTH = ("10.2.1.9/24", "fd00:2::9/64")


class Host(Driven):
    """A host that records its address announcements."""

    def __init__(self, before: Host | None = None) -> None:
        self.announced: list[tuple[str, tuple[str, ...]]] = []
        store = None if before is None else before.book.replica.store
        streams = () if store is None else tuple(store.delta_for(origin, 0) for origin in store.origins())
        super().__init__(config(datapath=True), streams, FakeKernel() if before is None else before.kernel)

    def carry_out(self, effect: Effect) -> None:
        super().carry_out(effect)
        if isinstance(effect, Announce):
            self.announced.append((effect.container, effect.addresses))

    def attach(self, container: str, *addresses: str) -> None:
        path = f"/run/netns/{container}"
        answer = self.asks(lambda request: AttachRequested(request, container, "ethwe", path, addresses, True))
        assert not answer.startswith("no"), answer

    def wait(self, name: str) -> None:
        self.book.passes(1_000)
        self.take(self.book.happens(TimerFired(f"heralds/{name}")))

    def told(self) -> list[tuple[str, tuple[str, ...]]]:
        found, self.announced = self.announced, []
        return found


def test_address_added_to_a_running_interface_is_announced() -> None:
    host = Host()
    host.attach("new", "10.2.1.3/24")
    assert host.told() == [], "the driver announces what comes with a new interface"
    host.attach("new", *BOTH)
    assert host.told() == [("new", BOTH)]
    host.asks(lambda request: DetachRequested(request, "new", "ethwe", BOTH[:1]))
    assert host.told() == []
    host.attach("new", BOTH[0])
    assert host.told() == [("new", BOTH[:1])]


def test_restarted_agent_announces_existing_addresses() -> None:
    host = Host()
    host.attach("web", *BOTH)
    heir = Host(host)
    heir.announced.clear()
    heir.wait("round")
    assert ("web", BOTH) in heir.told()
    heir.wait("round")
    heir.told()
    heir.wait("round")
    assert heir.told() == [], "that is enough"


class Alone:
    """The gratuitous ARP component of a host with some known peers, without the rest of the replica."""

    def __init__(self, *peers: PeerName) -> None:
        self.context = Context(config(), Store(), FactIndex(Origin(ME, 1)), random.Random(0))
        for peer in peers:
            self.context.facts.absorb(Origin(peer, 1), (Fact(1, "x", "unknown", b""),))
        self.links = 0
        self.gratuitous_arp = GratuitousArp(self.context, self)
        self.held: dict[AttachmentId, AttachmentRecord] = {}

    def kernel_state(self, place: AttachmentId) -> AttachmentRecord | None:
        return self.held.get(place)

    def reaches(self, *peers: PeerName) -> None:
        self.context.network = FixedNetwork(reached=frozenset(peers))
        self.gratuitous_arp.facts_changed()

    def comes(self, container: str, *addresses: str) -> None:
        """Simulate the kernel adding addresses to an interface that is up."""
        place = (container, "ethwe")
        self.held[place] = AttachmentRecord("", addresses, "/n", True, "attach", 0)
        self.context.write(put(attachment_key(*place), self.held[place]))
        done = [(Op(Verb.CREATE, ContainerAddress(*place, "/n", cidr)), Done()) for cidr in addresses]
        self.gratuitous_arp.ops_done(OpsDone(tuple(done)))

    def fails_or_comes_back(self, one: PeerName, other: PeerName) -> None:
        """Toggle the state of the link that one host reports to another."""
        self.links += 1
        record = LinkRecord("", True, self.links % 2 == 0, "fastdp")
        fact = put(link_key(other), record)
        self.context.facts.absorb(Origin(one, 1), (Fact(1 + self.links, fact.key, fact.kind, fact.body),))
        self.gratuitous_arp.facts_changed()

    def passes(self, after_ms: int) -> None:
        self.context.at = Instant(self.context.at.mono_ms + after_ms, 0)

    def fires(self, name: str) -> None:
        """Fire a timer after the burst rate limit has expired."""
        self.passes(BURST_MS)
        self.gratuitous_arp.timer(TIMER + name)

    def told(self) -> list[str]:
        """Return the containers that were announced since the last call."""
        found = [effect.container for effect in self.context.effects if isinstance(effect, Announce)]
        self.context.effects.clear()
        return found


def test_newly_reachable_peer_triggers_only_announcements_it_may_have_missed() -> None:
    alone = Alone(LOW, HIGH)
    alone.reaches(HIGH)
    alone.comes("web", "10.2.1.9/24")
    assert alone.told() == ["web"]
    alone.passes(CACHED_MS)
    alone.reaches()
    alone.reaches(HIGH)
    alone.fires("round")
    alone.fires("round")
    assert alone.told() == [], "the peer stayed reachable long after the announcement"
    alone.reaches(LOW, HIGH)
    alone.comes("api", "10.2.1.8/24")
    assert alone.told() == ["api"]
    alone.fires("round")
    assert alone.told() == ["web", "api"], "a frame may not have found the way yet"
    alone.fires("round")
    assert alone.told() == ["web", "api"], "whoever has lost the address may have answered meanwhile"
    alone.passes(CACHED_MS)
    alone.reaches(HIGH)
    alone.reaches(LOW, HIGH)
    alone.fires("round")
    assert alone.told() == []


def test_announcement_is_repeated_when_a_peer_lost_soon_after_it_returns() -> None:
    alone = Alone(LOW, HIGH)
    alone.reaches(LOW, HIGH)
    alone.comes("web", "10.2.1.9/24")
    alone.reaches(HIGH)
    alone.passes(10 * CACHED_MS)
    alone.told()
    alone.reaches(LOW, HIGH)
    alone.fires("round")
    alone.fires("round")
    assert alone.told() == ["web", "web"]
    alone.fails_or_comes_back(LOW, HIGH)
    alone.fires("round")
    assert alone.told() == ["web"]


def test_a_new_address_is_announced_again_when_a_link_changes() -> None:
    alone = Alone(LOW, HIGH)
    alone.reaches(LOW, HIGH)
    alone.comes("web", "10.2.1.9/24")
    alone.told()
    alone.fails_or_comes_back(LOW, HIGH)
    alone.fires("round")
    assert alone.told() == ["web"], "a container elsewhere may have had the address, unknown to us"
    alone.fires("round")
    assert alone.told() == ["web"]
    alone.fires("round")
    assert alone.told() == []
    alone.passes(CACHED_MS)
    alone.fails_or_comes_back(LOW, HIGH)
    alone.fires("round")
    assert alone.told() == [], "the caches have expired"


def test_repaired_vxlan_port_republishes_link_facts_and_repeats_announcements() -> None:
    alone = Alone(LOW)
    port = VxlanPort("vxlan-6784", 6784, 1376, "weave")
    alone.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), Done()),)))
    assert not alone.context.changes, "there is nobody else"
    link = put(link_key(LOW), LinkRecord("10.0.0.9:6783", True, True, "fastdp"))
    alone.context.facts.absorb(Origin(ME, 1), (Fact(1, link.key, link.kind, link.body),))
    alone.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), RetryLater(1, "no bridge")),)))
    assert not alone.context.changes
    alone.comes("web", "10.2.1.9/24")
    alone.told()
    alone.context.changes.clear()
    alone.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), Done()),)))
    assert alone.context.changes == [link]
    alone.fires("round")
    assert alone.told() == ["web"], "other containers here were cut off, too"


def test_announcements_are_rate_limited_while_a_link_flaps() -> None:
    alone = Alone(LOW, HIGH)
    alone.reaches(LOW, HIGH)
    for number in range(ATTACHMENTS_MAX):
        alone.comes(f"c{number}", "10.2.1.9/24")
    alone.context.effects.clear()
    due_ms: dict[str, int] = {}
    counts: list[int] = []
    for now_ms in range(0, 10_000, 10):
        alone.context.at = Instant(now_ms, 0)
        alone.fails_or_comes_back(LOW, HIGH)
        for name in [name for name, at_ms in due_ms.items() if at_ms <= now_ms]:
            del due_ms[name]
            alone.gratuitous_arp.timer(name)
        timers = [effect for effect in alone.context.effects if isinstance(effect, SetTimer)]
        due_ms.update((timer.name, timer.due_ms) for timer in timers if timer.due_ms is not None)
        counts.append(len(alone.told()))
    assert max(counts) == BURST_MAX
    assert 5_000 < sum(counts) * BURST_MS // BURST_MAX <= 10_000


def test_address_missing_from_the_kernel_is_not_announced() -> None:
    alone = Alone(LOW)
    alone.comes("web", "10.2.1.9/24")
    alone.comes("api", "10.2.1.8/24")
    del alone.held["web", "ethwe"]
    alone.gratuitous_arp.left(("api", "ethwe"))
    alone.told()
    alone.reaches(LOW)
    alone.fires("round")
    assert alone.told() == []


def test_many_addresses_are_announced_in_bursts() -> None:
    alone = Alone(LOW)
    for number in range(2 * BURST_MAX):
        alone.comes(f"c{number}", "10.2.1.9/24")
    alone.told()
    alone.reaches(LOW)
    alone.fires("round")
    assert len(alone.told()) == BURST_MAX
    alone.fires("more")
    assert len(alone.told()) == BURST_MAX
    alone.fires("more")
    assert alone.told() == []


def test_address_added_despite_a_reported_error_is_still_announced() -> None:
    host = Host()
    host.attach("web", "10.2.1.3/24")
    execute = host.kernel.execute

    def deny(op: Op) -> OpResult:
        result = execute(op)
        return RetryLater(100, "no buffer space available") if isinstance(op.object, ContainerAddress) else result

    host.kernel.execute = deny  # type: ignore[method-assign]  # for this test
    host.attach("web", *BOTH)
    assert host.told() == [("web", BOTH[:1]), ("web", BOTH[1:])]


def announcement_times(alone: Alone) -> list[tuple[int, str]]:
    """Run all timers until none is left, and return when each container was announced."""
    due_ms: dict[str, int] = {}
    times: list[tuple[int, str]] = []
    while True:
        due_ms.update((one.name, one.due_ms) for one in alone.context.effects if isinstance(one, SetTimer))
        times += [(alone.context.at.mono_ms, container) for container in alone.told()]
        if not due_ms:
            return times
        name = min(due_ms, key=due_ms.get)
        alone.context.at = Instant(due_ms.pop(name), 0)
        alone.gratuitous_arp.timer(name)


def test_new_address_is_announced_again_with_exponential_backoff() -> None:
    alone = Alone()
    alone.comes("web", "10.2.1.9/24")
    alone.passes(500)
    alone.comes("api", "10.2.1.8/24")
    times = announcement_times(alone)[2:]
    assert [at_ms for at_ms, name in times if name == "web"] == [1_000, 3_000, 7_000, 15_000]
    assert [at_ms for at_ms, name in times if name == "api"] == [1_500, 3_500, 7_500, 15_500]


def test_announcement_backoff_restarts_after_a_link_change() -> None:
    alone = Alone(LOW, HIGH)
    alone.reaches(LOW, HIGH)
    alone.comes("web", "10.2.1.9/24")
    announcement_times(alone)
    alone.context.at = Instant(20_000, 0)
    alone.fails_or_comes_back(LOW, HIGH)
    assert [at_ms - 20_000 for at_ms, _ in announcement_times(alone)] == [150, 700, 1_700, 3_700, 7_700, 15_700]


def test_address_is_announced_again_when_a_broadcast_tree_is_installed_late() -> None:
    alone = Alone(LOW)
    alone.comes("web", "10.2.1.9/24")
    announcement_times(alone)
    tree = BroadcastTree(ShortId(1), None, ((ShortId(2), "10.0.0.9"),))
    alone.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, tree), Done()),)))
    alone.fires("round")
    assert alone.told() == ["web"]


THOUSAND = tuple(PeerName(f"06:00:00:00:{number >> 8:02x}:{number & 255:02x}") for number in range(1_000))


def test_large_network_repeats_an_announcement_only_four_times_on_link_flaps() -> None:
    alone = Alone(*THOUSAND)
    alone.reaches(*THOUSAND)
    alone.comes("web", "10.32.0.9/24")
    alone.told()
    for _ in range(2 * CACHED_MS // BURST_MS):
        alone.fails_or_comes_back(*THOUSAND[:2])
        alone.fires("round")
    assert alone.told() == ["web"] * 4


def test_large_network_repeats_an_announcement_only_once_without_link_changes() -> None:
    alone = Alone(*THOUSAND)
    alone.reaches(*THOUSAND)
    alone.comes("web", "10.32.0.9/24")
    assert announcement_times(alone) == [(0, "web"), (4_000, "web")]
    alone.fails_or_comes_back(*THOUSAND[:2])
    assert len(announcement_times(alone)) == 2


def test_large_network_reannounces_only_static_and_recent_addresses_on_reconnect() -> None:
    alone = Alone(*THOUSAND)
    alone.reaches(*THOUSAND[1:])
    alone.comes("old", "10.32.0.9/24")
    alone.comes("by-hand", "10.2.1.9/24")
    alone.passes(CACHED_MS)
    alone.comes("new", "10.32.0.10/24")
    alone.told()
    alone.reaches(*THOUSAND)
    alone.fires("round")
    assert alone.told() == ["by-hand", "new"]


def test_address_is_announced_again_when_a_path_comes_up_without_a_fact_change() -> None:
    host = Host()
    host.attach("web", "10.2.1.3/24")
    host.take(host.book.happens(PathUp("session", "fastdp", 1376, "10.0.0.9:6784")))
    host.wait("round")
    assert host.told() == [("web", ("10.2.1.3/24",))]
