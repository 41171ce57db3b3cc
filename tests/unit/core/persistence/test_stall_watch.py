"""Tests that a disk that stops responding is reported, and that what waits for it is bounded."""

from core.effects import Answer, Effect, Ok, Persist, Refusal, SetTimer
from core.events import Allocate, CommandReceived, Event, Persisted, PolicyExplain
from core.facts.keys import peer_key
from core.facts.types import PeerRecord, put
from core.health.problems import Problem
from core.persistence.pending_writes import COMMITS_MAX
from core.protocol.messages import Deltas
from core.types import Instant, RequestId
from crdt.fact import Origin
from crdt.store import Joined, Store
from crdt.stream import Stream
from tests.unit.core.playbook import HIGH, Playbook, of

ALLOCATION = RequestId(1)


class StalledHost(Playbook):
    """A host with running timers, whose disk has stalled during an allocation."""

    def __init__(self) -> None:
        super().__init__()
        self.effects: list[Effect] = []
        self._due_ms: dict[str, int | None] = {}
        self.start()
        self.effects.clear()
        self.is_disk_healthy = False
        self.happens(CommandReceived(ALLOCATION, Allocate("c1", "")))

    def happens(self, event: Event) -> list[Effect]:
        effects = super().happens(event)
        self.effects += effects
        self._due_ms.update((timer.name, timer.due_ms) for timer in of(effects, SetTimer))
        return effects

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.advance(1_000)
            for name, due_ms in tuple(self._due_ms.items()):
                if due_ms is not None and due_ms <= self.now_ms:
                    del self._due_ms[name]
                    self.fire_timer(name)

    def repair(self) -> None:
        """Confirm all commits, in order."""
        confirmed = 0
        while confirmed < len(commits := of(self.effects, Persist)):
            self.happens(Persisted(commits[confirmed].ticket))
            confirmed += 1
        self.is_disk_healthy = True

    def has_alarm(self) -> bool:
        status = self.replica.describe(Instant(self.now_ms, 0))
        return any(problem.kind == Problem.JOURNAL_UNWRITABLE for problem in status.problems)

    def replies(self, request: RequestId) -> list[type]:
        return [type(answer.reply) for answer in of(self.effects, Answer) if answer.request == request]


def test_stall_is_an_error_from_15_seconds_until_the_disk_responds() -> None:
    host = StalledHost()
    host.run(14)
    assert not host.has_alarm()
    host.run(1)
    assert host.has_alarm()
    assert host.replies(ALLOCATION) == [Refusal]
    host.run(60)
    assert host.has_alarm()
    host.repair()
    host.run(5)
    assert not host.has_alarm()


def test_pause_of_the_agent_is_no_stall() -> None:
    host = StalledHost()
    host.advance(3_600_000)
    host.run(3)
    host.repair()
    host.run(20)
    assert not host.has_alarm()
    assert host.replies(ALLOCATION) == [Ok]


def test_explanation_does_not_wait_for_the_disk() -> None:
    host = StalledHost()
    host.happens(CommandReceived(RequestId(2), PolicyExplain("10.32.0.1", "10.32.0.2", "80")))
    assert host.replies(RequestId(2)) == [Ok]


def test_received_deltas_are_bounded_and_saved_without_a_gap() -> None:
    host, stream = StalledHost(), Stream.empty(Origin(HIGH, 1))
    host.session(1, HIGH)
    for seq in range(1_100):
        stream = stream.append([put(peer_key(), PeerRecord(f"name{seq}", "1", 6783, 0))])
        host.hears(1, Deltas((stream.delta(seq),)))
    host.repair()
    saved = [delta for commit in of(host.effects, Persist) for delta in commit.deltas if delta.origin == stream.origin]
    assert len(saved) <= COMMITS_MAX + 1
    journal = Store()
    assert all(isinstance(journal.join(delta), Joined) for delta in saved)
    assert journal.head(stream.origin) == stream.head
