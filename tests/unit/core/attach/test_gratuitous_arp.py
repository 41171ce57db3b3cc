"""Tests when gratuitous ARP is sent for a container's new address."""

import random

from core.attach.gratuitous_arp import ATTACHMENTS_MAX, BURST_MAX, BURST_MS, CACHED_MS, TIMER, GratuitousArp
from core.context import Context, FixedNetwork
from core.effects import Announce, Effect, SetTimer
from core.events import AttachRequested, DetachRequested, OpsDone, PathUp, TimerFired
from core.facts.index import FactIndex
from core.facts.keys import attachment_key, link_key, peer_key
from core.facts.types import AttachmentRecord, LinkRecord, PeerRecord, put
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

    def run_effect(self, effect: Effect) -> None:
        super().run_effect(effect)
        if isinstance(effect, Announce):
            self.announced.append((effect.container, effect.addresses))

    def attach(self, container: str, *addresses: str) -> None:
        path = f"/run/netns/{container}"
        answer = self.send_request(lambda request: AttachRequested(request, container, "ethwe", path, addresses, True))
        assert not answer.startswith("no"), answer

    def run_timer(self, name: str) -> None:
        self.book.advance(1_000)
        self.process(self.book.happens(TimerFired(f"heralds/{name}")))

    def pop_announced(self) -> list[tuple[str, tuple[str, ...]]]:
        announced, self.announced = self.announced, []
        return announced


def test_address_added_to_a_running_interface_is_announced() -> None:
    host = Host()
    host.attach("new", "10.2.1.3/24")
    assert host.pop_announced() == [], "the driver announces the addresses of a new interface"
    host.attach("new", *BOTH)
    assert host.pop_announced() == [("new", BOTH)]
    host.send_request(lambda request: DetachRequested(request, "new", "ethwe", BOTH[:1]))
    assert host.pop_announced() == []
    host.attach("new", BOTH[0])
    assert host.pop_announced() == [("new", BOTH[:1])]


def test_restarted_agent_announces_existing_addresses() -> None:
    host = Host()
    host.attach("web", *BOTH)
    restarted = Host(host)
    restarted.announced.clear()
    restarted.run_timer("round")
    assert ("web", BOTH) in restarted.pop_announced()
    restarted.run_timer("round")
    restarted.pop_announced()
    restarted.run_timer("round")
    assert restarted.pop_announced() == [], "the announcements stop after two rounds"


class Announcer:
    """The gratuitous ARP component of a host with some known peers, without the rest of the replica."""

    def __init__(self, *peers: PeerName) -> None:
        self.context = Context(config(), Store(), FactIndex(Origin(ME, 1)), random.Random(0))
        for peer in peers:
            self.context.facts.absorb(Origin(peer, 1), (Fact(1, "x", "unknown", b""),))
        self.links = 0
        self.gratuitous_arp = GratuitousArp(self.context, self)
        self.in_kernel: dict[AttachmentId, AttachmentRecord] = {}

    def kernel_state(self, attachment_id: AttachmentId) -> AttachmentRecord | None:
        return self.in_kernel.get(attachment_id)

    def set_reachable(self, *peers: PeerName) -> None:
        self.context.network = FixedNetwork(reached=frozenset(peers))
        self.gratuitous_arp.facts_changed()

    def add_addresses(self, container: str, *addresses: str) -> None:
        """Simulate the kernel adding addresses to an interface that is up."""
        attachment_id = (container, "ethwe")
        self.in_kernel[attachment_id] = AttachmentRecord("", addresses, "/n", True, "attach", 0)
        self.context.write(put(attachment_key(*attachment_id), self.in_kernel[attachment_id]))
        done = [(Op(Verb.CREATE, ContainerAddress(*attachment_id, "/n", cidr)), Done()) for cidr in addresses]
        self.gratuitous_arp.ops_done(OpsDone(tuple(done)))

    def flap_link(self, reporter: PeerName, neighbour: PeerName) -> None:
        """Toggle the state of the link that one host reports to another."""
        self.links += 1
        record = LinkRecord("", True, self.links % 2 == 0, "fastdp")
        fact = put(link_key(neighbour), record)
        self.context.facts.absorb(Origin(reporter, 1), (Fact(1 + self.links, fact.key, fact.kind, fact.body),))
        self.gratuitous_arp.facts_changed()

    def advance(self, after_ms: int) -> None:
        self.context.at = Instant(self.context.at.mono_ms + after_ms, 0)

    def fire_timer(self, name: str) -> None:
        """Fire a timer after the burst rate limit has expired."""
        self.advance(BURST_MS)
        self.gratuitous_arp.timer(TIMER + name)

    def pop_announced(self) -> list[str]:
        """Return the containers that were announced since the last call."""
        containers = [effect.container for effect in self.context.effects if isinstance(effect, Announce)]
        self.context.effects.clear()
        return containers


def test_newly_reachable_peer_triggers_only_announcements_it_may_have_missed() -> None:
    announcer = Announcer(LOW, HIGH)
    announcer.set_reachable(HIGH)
    announcer.add_addresses("web", "10.2.1.9/24")
    assert announcer.pop_announced() == ["web"]
    announcer.advance(CACHED_MS)
    announcer.set_reachable()
    announcer.set_reachable(HIGH)
    announcer.fire_timer("round")
    announcer.fire_timer("round")
    assert announcer.pop_announced() == [], "the peer stayed reachable long after the announcement"
    announcer.set_reachable(LOW, HIGH)
    announcer.add_addresses("api", "10.2.1.8/24")
    assert announcer.pop_announced() == ["api"]
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web", "api"], (
        "the first announcement may have been sent before the route existed"
    )
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web", "api"], (
        "the previous holder may have answered ARP requests in the meantime"
    )
    announcer.advance(CACHED_MS)
    announcer.set_reachable(HIGH)
    announcer.set_reachable(LOW, HIGH)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == []


def test_announcement_is_repeated_when_a_peer_lost_soon_after_it_returns() -> None:
    announcer = Announcer(LOW, HIGH)
    announcer.set_reachable(LOW, HIGH)
    announcer.add_addresses("web", "10.2.1.9/24")
    announcer.set_reachable(HIGH)
    announcer.advance(10 * CACHED_MS)
    announcer.pop_announced()
    announcer.set_reachable(LOW, HIGH)
    announcer.fire_timer("round")
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web", "web"]
    announcer.flap_link(LOW, HIGH)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"]


def test_a_new_address_is_announced_again_when_a_link_changes() -> None:
    announcer = Announcer(LOW, HIGH)
    announcer.set_reachable(LOW, HIGH)
    announcer.add_addresses("web", "10.2.1.9/24")
    announcer.pop_announced()
    announcer.flap_link(LOW, HIGH)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"], "a remote container may have had the address without this host knowing"
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"]
    announcer.fire_timer("round")
    assert announcer.pop_announced() == []
    announcer.advance(CACHED_MS)
    announcer.flap_link(LOW, HIGH)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == [], "the caches have expired"


def test_repaired_vxlan_port_republishes_link_facts_and_repeats_announcements() -> None:
    announcer = Announcer(LOW)
    port = VxlanPort("vxlan-6784", 6784, 1376, "weave")
    announcer.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), Done()),)))
    assert not announcer.context.changes, "there are no peers"
    link = put(link_key(LOW), LinkRecord("10.0.0.9:6783", True, True, "fastdp"))
    announcer.context.facts.absorb(Origin(ME, 1), (Fact(1, link.key, link.kind, link.body),))
    announcer.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), RetryLater(1, "no bridge")),)))
    assert not announcer.context.changes
    announcer.add_addresses("web", "10.2.1.9/24")
    announcer.pop_announced()
    announcer.context.changes.clear()
    announcer.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, port), Done()),)))
    assert announcer.context.changes == [link]
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"], "the local containers were disconnected too"


def test_announcements_are_rate_limited_while_a_link_flaps() -> None:
    announcer = Announcer(LOW, HIGH)
    announcer.set_reachable(LOW, HIGH)
    for number in range(ATTACHMENTS_MAX):
        announcer.add_addresses(f"c{number}", "10.2.1.9/24")
    announcer.context.effects.clear()
    due_ms: dict[str, int] = {}
    counts: list[int] = []
    for now_ms in range(0, 10_000, 10):
        announcer.context.at = Instant(now_ms, 0)
        announcer.flap_link(LOW, HIGH)
        for name in [name for name, at_ms in due_ms.items() if at_ms <= now_ms]:
            del due_ms[name]
            announcer.gratuitous_arp.timer(name)
        timers = [effect for effect in announcer.context.effects if isinstance(effect, SetTimer)]
        due_ms.update((timer.name, timer.due_ms) for timer in timers if timer.due_ms is not None)
        counts.append(len(announcer.pop_announced()))
    assert max(counts) == BURST_MAX
    assert 5_000 < sum(counts) * BURST_MS // BURST_MAX <= 10_000


def test_address_missing_from_the_kernel_is_not_announced() -> None:
    announcer = Announcer(LOW)
    announcer.add_addresses("web", "10.2.1.9/24")
    announcer.add_addresses("api", "10.2.1.8/24")
    del announcer.in_kernel["web", "ethwe"]
    announcer.gratuitous_arp.left(("api", "ethwe"))
    announcer.pop_announced()
    announcer.set_reachable(LOW)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == []


def test_many_addresses_are_announced_in_bursts() -> None:
    announcer = Announcer(LOW)
    for number in range(2 * BURST_MAX):
        announcer.add_addresses(f"c{number}", "10.2.1.9/24")
    announcer.pop_announced()
    announcer.set_reachable(LOW)
    announcer.fire_timer("round")
    assert len(announcer.pop_announced()) == BURST_MAX
    announcer.fire_timer("more")
    assert len(announcer.pop_announced()) == BURST_MAX
    announcer.fire_timer("more")
    assert announcer.pop_announced() == []


def test_address_added_despite_a_reported_error_is_still_announced() -> None:
    host = Host()
    host.attach("web", "10.2.1.3/24")
    execute = host.kernel.execute

    def execute_but_report_error(op: Op) -> OpResult:
        result = execute(op)
        return RetryLater(100, "no buffer space available") if isinstance(op.object, ContainerAddress) else result

    host.kernel.execute = execute_but_report_error  # type: ignore[method-assign]  # for this test
    host.attach("web", *BOTH)
    assert host.pop_announced() == [("web", BOTH[:1]), ("web", BOTH[1:])]


def announcement_times(announcer: Announcer) -> list[tuple[int, str]]:
    """Run all timers until none is left, and return when each container was announced."""
    due_ms: dict[str, int] = {}
    times: list[tuple[int, str]] = []
    while True:
        due_ms.update(
            (effect.name, effect.due_ms) for effect in announcer.context.effects if isinstance(effect, SetTimer)
        )
        times += [(announcer.context.at.mono_ms, container) for container in announcer.pop_announced()]
        if not due_ms:
            return times
        name = min(due_ms, key=due_ms.get)
        announcer.context.at = Instant(due_ms.pop(name), 0)
        announcer.gratuitous_arp.timer(name)


def test_new_address_is_announced_again_with_exponential_backoff() -> None:
    announcer = Announcer()
    announcer.add_addresses("web", "10.2.1.9/24")
    announcer.advance(500)
    announcer.add_addresses("api", "10.2.1.8/24")
    times = announcement_times(announcer)[2:]
    assert [at_ms for at_ms, name in times if name == "web"] == [1_000, 3_000, 7_000, 15_000]
    assert [at_ms for at_ms, name in times if name == "api"] == [1_500, 3_500, 7_500, 15_500]


def test_announcement_backoff_restarts_after_a_link_change() -> None:
    announcer = Announcer(LOW, HIGH)
    announcer.set_reachable(LOW, HIGH)
    announcer.add_addresses("web", "10.2.1.9/24")
    announcement_times(announcer)
    announcer.context.at = Instant(20_000, 0)
    announcer.flap_link(LOW, HIGH)
    assert [at_ms - 20_000 for at_ms, _ in announcement_times(announcer)] == [150, 700, 1_700, 3_700, 7_700, 15_700]


def test_address_is_announced_again_when_a_broadcast_tree_is_installed_late() -> None:
    announcer = Announcer(LOW)
    announcer.add_addresses("web", "10.2.1.9/24")
    announcement_times(announcer)
    tree = BroadcastTree(ShortId(1), None, ((ShortId(2), "10.0.0.9"),))
    announcer.gratuitous_arp.ops_done(OpsDone(((Op(Verb.CHANGE, tree), Done()),)))
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"]


def adopt_previous_incarnation(announcer: Announcer) -> None:
    """Write what a host writes after its peers have returned the facts of its lost journal."""
    announcer.context.facts.new_incarnation(Origin(ME, 2))
    record = announcer.in_kernel["web", "ethwe"] = AttachmentRecord("", ("10.2.1.9/24",), "/n", True, "attach", 0)
    announcer.context.write(put(attachment_key("web", "ethwe"), record))
    announcer.context.write(put(peer_key(), PeerRecord("me", "1", 6783, adopts=1)))


def test_address_that_peers_return_is_announced_promptly_and_not_after_every_later_fact() -> None:
    announcer = Announcer(LOW)
    announcer.set_reachable(LOW)
    adopt_previous_incarnation(announcer)
    announcer.gratuitous_arp.facts_changed()
    assert announcement_times(announcer)[:2] == [(150, "web"), (700, "web")]
    announcer.gratuitous_arp.facts_changed()
    assert announcement_times(announcer) == []


THOUSAND_PEERS = tuple(PeerName(f"06:00:00:00:{number >> 8:02x}:{number & 255:02x}") for number in range(1_000))


def test_large_network_repeats_an_announcement_only_four_times_on_link_flaps() -> None:
    announcer = Announcer(*THOUSAND_PEERS)
    announcer.set_reachable(*THOUSAND_PEERS)
    announcer.add_addresses("web", "10.32.0.9/24")
    announcer.pop_announced()
    for _ in range(2 * CACHED_MS // BURST_MS):
        announcer.flap_link(*THOUSAND_PEERS[:2])
        announcer.fire_timer("round")
    assert announcer.pop_announced() == ["web"] * 4


def test_large_network_repeats_an_announcement_only_once_without_link_changes() -> None:
    announcer = Announcer(*THOUSAND_PEERS)
    announcer.set_reachable(*THOUSAND_PEERS)
    announcer.add_addresses("web", "10.32.0.9/24")
    assert announcement_times(announcer) == [(0, "web"), (4_000, "web")]
    announcer.flap_link(*THOUSAND_PEERS[:2])
    assert len(announcement_times(announcer)) == 2


def test_large_network_gets_no_extra_announcement_from_a_restart_long_after_the_loss_of_the_journal() -> None:
    announcer = Announcer(*THOUSAND_PEERS)
    adopt_previous_incarnation(announcer)
    announcer.gratuitous_arp = GratuitousArp(announcer.context, announcer)
    announcer.set_reachable(*THOUSAND_PEERS)
    assert announcement_times(announcer) == [(150, "web"), (700, "web"), (17_200, "web")]


def test_large_network_reannounces_only_static_and_recent_addresses_on_reconnect() -> None:
    announcer = Announcer(*THOUSAND_PEERS)
    announcer.set_reachable(*THOUSAND_PEERS[1:])
    announcer.add_addresses("old", "10.32.0.9/24")
    announcer.add_addresses("by-hand", "10.2.1.9/24")
    announcer.advance(CACHED_MS)
    announcer.add_addresses("new", "10.32.0.10/24")
    announcer.pop_announced()
    announcer.set_reachable(*THOUSAND_PEERS)
    announcer.fire_timer("round")
    assert announcer.pop_announced() == ["by-hand", "new"]


def test_address_is_announced_again_when_a_path_comes_up_without_a_fact_change() -> None:
    host = Host()
    host.attach("web", "10.2.1.3/24")
    host.process(host.book.happens(PathUp("session", "fastdp", 1376, "10.0.0.9:6784")))
    host.run_timer("round")
    assert host.pop_announced() == [("web", ("10.2.1.3/24",))]
