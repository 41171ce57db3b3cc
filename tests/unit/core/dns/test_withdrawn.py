"""Tests that a removed DNS name does not reappear when a host that lost its disk recovers its records from peers."""

from core.dns.records import Selection
from core.dns.withdrawn import SELECTIONS_MAX, Withdrawn
from core.effects import Answer, Effect, Ok
from core.events import CommandReceived, ContainerGone, NameAdd, NameRemove, Received, RequestCancelled
from core.facts.causes import reason_of
from core.facts.keys import name_key, peer_key, text_key
from core.facts.types import NameRecord, PeerRecord, TextRecord, put
from core.protocol.messages import Buckets, Deltas, Have
from core.types import Instant, LinkId, RequestId, address_of
from crdt.fact import Origin
from crdt.stream import Stream
from tests.unit.core.playbook import HIGH, ME, Playbook, config, hello, of

A = address_of("10.32.0.1")
NAMES = (("c1", "web.weave.local."), ("c2", "web.weave.local."), ("c1", "api.weave.local."))


class RecoveringHost(Playbook):
    """A second incarnation that has not yet recovered the facts of the first from its neighbour."""

    def __init__(self) -> None:
        super().__init__(config(targets=("10.0.0.9",)), incarnation=2)
        self.first = Stream.empty(Origin(ME, 1)).append(
            [
                put(peer_key(), PeerRecord("me", "0", 6783, 0)),
                *[
                    put(name_key(container, name, A), NameRecord(container, name, A, -1, reason_of("dns-add"), 0))
                    for container, name in NAMES
                ],
                put(text_key("c1", NAMES[0][1]), TextRecord("c1", NAMES[0][1], ("t",), -1, 0)),
            ]
        )
        self.start()
        self.link(1, target="10.0.0.9")
        self.happens(Received(LinkId(1), hello(HIGH)))

    def run_command(self, number: int, command: NameRemove | NameAdd) -> list[Answer]:
        return of(self.happens(CommandReceived(RequestId(number), command)), Answer)

    def catch_up(self) -> list[Effect]:
        """Receive all facts of the first incarnation, and catch up."""
        origin, head = self.first.origin, self.first.head
        self.happens(Received(LinkId(1), Buckets((0,) * 64, False)))
        self.happens(Received(LinkId(1), Have(((origin, head.seq),))))
        return self.happens(Received(LinkId(1), Deltas((self.first.delta(0),))))

    def names(self) -> list[tuple[str, str]]:
        return [(entry.container, entry.name) for entry in self.replica.describe(Instant(self.now_ms, 0)).names]


def test_names_of_the_previous_incarnation_are_recovered() -> None:
    host = RecoveringHost()
    host.catch_up()
    assert sorted(host.names()) == sorted(NAMES)


def test_dns_remove_during_recovery_completes_after_sync_and_stays_in_effect() -> None:
    host = RecoveringHost()
    assert host.run_command(1, NameRemove("c1", "WEB", ())) == []
    assert of(host.catch_up(), Answer) == [Answer(RequestId(1), Ok(""))]
    assert sorted(host.names()) == [("c1", "api.weave.local."), ("c2", "web.weave.local.")]
    assert host.replica.facts.of(ME, TextRecord) == ()
    assert host.run_command(2, NameRemove("c2", "", ())) == [Answer(RequestId(2), Ok(""))], (
        "after the sync, a removal completes immediately"
    )


def test_names_of_an_exited_container_are_not_recovered() -> None:
    host = RecoveringHost()
    host.happens(ContainerGone("c1"))
    host.catch_up()
    assert host.names() == [("c2", "web.weave.local.")]


def test_name_added_again_after_its_removal_survives_recovery() -> None:
    host = RecoveringHost()
    host.run_command(1, NameRemove("", "", ()))
    host.run_command(2, NameAdd("c1", "web", ("10.32.0.1",)))
    assert sorted(answer.request for answer in of(host.catch_up(), Answer)) == [1, 2]
    assert host.names() == [("c1", "web.weave.local.")]


def test_cancelled_dns_remove_gets_no_response_but_still_applies() -> None:
    host = RecoveringHost()
    host.run_command(1, NameRemove("c1", "web", ()))
    host.happens(RequestCancelled(RequestId(1)))
    assert of(host.catch_up(), Answer) == []
    assert ("c1", "web.weave.local.") not in host.names()


def test_only_the_newest_removals_are_remembered() -> None:
    withdrawn = Withdrawn()
    for number in range(SELECTIONS_MAX + 1):
        withdrawn.add(Selection(f"c{number}"))
    records = [NameRecord(f"c{number}", "a.weave.local.", A, -1, reason_of(""), 0) for number in (0, 1, SELECTIONS_MAX)]
    assert [withdrawn.has(record) for record in records] == [False, True, True]


def test_evicted_removals_are_deleted_from_the_container_index() -> None:
    withdrawn = Withdrawn()
    for number in range(3 * SELECTIONS_MAX):
        withdrawn.add(Selection(f"c{number}"))
    assert len(withdrawn._by_container) == SELECTIONS_MAX
