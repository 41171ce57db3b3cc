"""Tests how simulation reports group repeated events and omit routine ones, without losing anything else."""

import pytest

from core.kernel.objects import Bridge, Done, Op, OpResult, RetryLater, Verb
from core.protocol.messages import Deltas, Have, Message
from crdt.fact import Delta, Fact, Origin, StreamHead
from sim.report.grouping import BATCH_US, BURST_US, FEW, WAITING_US, MessageGroup, batches, flights, has_news
from sim.report.run_log import DeliveryStatus, Operated, Sent
from tests.unit.sim.stories import partition_log

NEW_FACTS = Deltas((Delta(Origin("a", 1), 0, StreamHead(1, 0, 0), (Fact(1, "k", "id.1", None),)),))
ROUTINE = Have(())
MS = 1_000


def sent(
    at_us: int,
    message: Message = NEW_FACTS,
    *,
    fate: DeliveryStatus = DeliveryStatus.ARRIVED,
    cut: bool = False,
    target: int = 1,
) -> Sent:
    return Sent(at_us, 0, target, message, at_us + MS, fate, cut)


def sizes(groups: list[MessageGroup]) -> list[int]:
    return [len(flight.messages) for flight in groups]


def test_few_messages_are_shown_individually_and_a_burst_as_one_group() -> None:
    assert sizes(flights(sent(at * MS) for at in range(FEW))) == [1] * FEW
    assert sizes(flights(sent(at * MS) for at in range(FEW + 1))) == [FEW + 1]


def test_idle_gap_ends_a_message_burst() -> None:
    times = [*range(0, 6 * MS, MS), *range(5 * MS + BURST_US + 1, 11 * MS + BURST_US + 1, MS)]
    assert sizes(flights(map(sent, times))) == [6, 6]


@pytest.mark.parametrize("other", [{"target": 2}, {"fate": DeliveryStatus.LOST}, {"cut": True}])
def test_only_messages_with_the_same_path_and_outcome_are_grouped(other: dict[str, object]) -> None:
    mixed = [sent(at * MS, **(other if at % 2 else {})) for at in range(10)]  # type: ignore[arg-type]
    assert sizes(flights(mixed)) == [1] * 10


def test_routine_messages_are_omitted_unless_blocked_in_flight_or_requested() -> None:
    assert not has_news(ROUTINE)
    assert not has_news(Deltas((Delta(Origin("a", 1), 0, StreamHead(0, 0, 0), ()),)))
    assert flights([sent(0, ROUTINE), sent(MS, ROUTINE, fate=DeliveryStatus.LOST)]) == []
    assert sizes(flights([sent(0, ROUTINE, cut=True)])) == [1]
    assert sizes(flights([sent(0, ROUTINE)], chatter=True)) == [1]
    last = Sent(5, 0, 1, ROUTINE, 5, DeliveryStatus.UNDER_WAY, False)
    assert sizes(flights([last])) == [1], "a message in flight at the end may explain the failure"


def test_messages_held_by_a_link_failure_are_grouped_over_a_longer_window() -> None:
    waiting = [sent(at * WAITING_US, cut=True) for at in range(6)]
    assert sizes(flights(waiting)) == [6]
    assert flights(waiting)[0].has_waited


def test_message_groups_are_ordered_and_include_every_message_with_new_facts() -> None:
    log = partition_log()
    groups = flights(log.all(Sent))
    assert [flight.first.at_us for flight in groups] == sorted(flight.first.at_us for flight in groups)
    shown = [item for flight in groups for item in flight.messages]
    assert [item for item in log.all(Sent) if has_news(item.message) and item not in shown] == []


def operated(at_us: int, host: int = 0, verb: Verb = Verb.CREATE, result: OpResult | None = None) -> Operated:
    return Operated(at_us, host, Op(verb, Bridge("weave", "aa", 1)), result or Done())


def test_kernel_operations_are_batched_by_host_and_time() -> None:
    groups = batches([operated(0), operated(1, 1), operated(BATCH_US), operated(2 * BATCH_US + 1)])
    assert [(batch.host, batch.begin_us, batch.end_us) for batch in groups] == [
        (0, 0, BATCH_US),
        (1, 1, 1),
        (0, 2 * BATCH_US + 1, 2 * BATCH_US + 1),
    ]


def test_batch_counts_successful_operations_and_lists_failed_ones() -> None:
    failed = operated(3, result=RetryLater(1, "busy"))
    [batch] = batches([operated(0), operated(1), operated(2, verb=Verb.REMOVE), failed])
    assert batch.tally == "+2 −1"
    assert batch.failed == (failed,)
