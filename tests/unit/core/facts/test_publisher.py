"""Tests how the publisher compares, evicts and retries facts, on a real stream without any component."""

import random
from dataclasses import replace

import pytest

from core.context import Context
from core.facts.index import FactIndex
from core.facts.priorities import EVICTION_SIZE, Priority
from core.facts.types import EndpointRecord, EnforcedRecord, ShortIdRecord, put
from core.persistence.pending_writes import PendingWrites
from crdt.fact import FACT_BODY_SIZE_MAX, Change, Origin
from crdt.store import Store
from tests.unit.core.playbook import ME, config

FILLER_SIZE = 1_000


class Host:
    def __init__(self) -> None:
        self.context = Context(config(), Store(), FactIndex(Origin(ME, 1)), random.Random(1))
        self.writes = PendingWrites(self.context)
        self.publisher = self.context.publisher
        self._fillers: list[str] = []

    def publish(self, key: str, priority: Priority, size: int = 10_000) -> None:
        self.publisher.publish(key, EnforcedRecord("x" * size), priority)

    def published(self) -> dict[str, int]:
        return {key: len(record.digest) for key, record in self.context.facts.of(ME, EnforcedRecord)}

    def leave_free(self, size: int) -> None:
        """Add or delete other facts until slightly less than `size` bytes are free, and let the publisher react."""
        assert size >= 0, "the stream would grow without a limit"
        context = self.context
        while context.size_left < size:
            context.write(Change(self._fillers.pop(), "filler", None), replaced_size=FILLER_SIZE)
        self.writes.flush()
        while context.size_left >= size:
            self._fillers.append(f"filler/{len(self._fillers)}")
            context.write(Change(self._fillers[-1], "filler", bytes(FILLER_SIZE)))
        self.writes.flush()
        self.publisher.reconcile()


@pytest.fixture
def host() -> Host:
    return Host()


def test_fact_is_written_only_if_more_than_its_time_differs(host: Host) -> None:
    first = EndpointRecord("web", "web:80", 1, 24, 80, at_ms=1)
    moved = replace(first, port=81, at_ms=3)
    for record in (first, first, replace(first, at_ms=2), moved):
        host.publisher.publish("key", record)
    host.publisher.withdraw("absent", EndpointRecord)
    assert host.context.changes == [put("key", first), put("key", moved)]


def test_decision_cannot_be_declared(host: Host) -> None:
    with pytest.raises(AssertionError, match="ShortIdRecord is not DERIVED"):
        host.publisher.publish("id/self", ShortIdRecord(1))


@pytest.mark.parametrize(("free_kib", "published"), [(156, ["labels"]), (154, [])])
def test_facts_are_evicted_when_less_than_154_kib_are_free(host: Host, free_kib: int, published: list[str]) -> None:
    host.publish("labels", Priority.LABELS)
    host.leave_free(free_kib * 1024)
    assert list(host.published()) == published


def test_largest_fact_of_the_lowest_priority_is_evicted_first(host: Host) -> None:
    host.publish("container", Priority.CONTAINER, 12_000)
    host.publish("large labels", Priority.LABELS)
    host.publish("small labels", Priority.LABELS, 5_000)
    host.leave_free(EVICTION_SIZE)
    assert list(host.published()) == ["container", "small labels"]
    assert host.publisher.changed == ["large labels"]


@pytest.mark.parametrize(
    ("higher", "lower"),
    [
        (Priority.ENDPOINT, Priority.LABELS),
        (Priority.ENDPOINT, Priority.CONTAINER),
        (Priority.CONTAINER, Priority.UNATTACHED),
        (Priority.LABELS, Priority.DIAGNOSTIC),
        (Priority.PROJECT, Priority.PLACED_CONTAINER),
    ],
)
def test_waiting_fact_evicts_one_of_a_lower_priority(host: Host, higher: Priority, lower: Priority) -> None:
    host.publish("lower", lower)
    host.leave_free(higher.reserved_size)
    host.publish("higher", higher, 5_000)
    host.publisher.reconcile()
    assert list(host.published()) == ["higher"]
    assert host.publisher.changed == ["lower", "higher"]


def test_fact_evicts_none_of_its_own_priority_and_none_if_it_can_never_fit(host: Host) -> None:
    host.publish("labels", Priority.LABELS)
    host.leave_free(Priority.CONTAINER.reserved_size)
    host.publish("more labels", Priority.LABELS)
    host.publish("oversized", Priority.CONTAINER, FACT_BODY_SIZE_MAX)
    host.publisher.reconcile()
    assert list(host.published()) == ["labels"]


def test_less_important_facts_count_as_room_for_a_decision(host: Host) -> None:
    host.publish("more important", Priority.PLACED_CONTAINER)
    host.publish("less important", Priority.DIAGNOSTIC)
    host.leave_free(Priority.LARGE_WORKLOAD.reserved_size)
    assert 8_000 < host.publisher.room_after_eviction(Priority.LARGE_WORKLOAD) < 11_000


def test_waiting_facts_return_by_priority_unless_they_were_withdrawn(host: Host) -> None:
    host.leave_free(Priority.CONTAINER.reserved_size)
    host.publish("stopped", Priority.UNATTACHED)
    host.publish("removed", Priority.CONTAINER)
    host.publish("running", Priority.CONTAINER)
    host.publisher.withdraw("removed", EnforcedRecord)
    assert not host.published()
    host.leave_free(Priority.CONTAINER.reserved_size + 15_000)
    assert list(host.published()) == ["running"]
    host.leave_free(Priority.LABELS.reserved_size)
    assert list(host.published()) == ["running", "stopped"]


@pytest.mark.parametrize("priority", [priority for priority in Priority if priority.is_evictable])
def test_evicted_fact_does_not_flap_at_the_limit(host: Host, priority: Priority) -> None:
    host.publish("key", priority, 100)
    host.leave_free(EVICTION_SIZE)
    host.leave_free(EVICTION_SIZE + 5_000)
    assert not host.published()


def test_full_stream_takes_only_essential_facts_and_updates_that_do_not_grow(host: Host) -> None:
    host.publish("grows", Priority.HOST, 100)
    host.publish("shrinks", Priority.HOST, 100)
    host.leave_free(Priority.HOST.reserved_size)
    host.publish("essential", Priority.ESSENTIAL, 100)
    host.publish("new", Priority.HOST, 100)
    host.publish("grows", Priority.HOST, 200)
    host.publish("shrinks", Priority.HOST, 99)
    assert host.published() == {"essential": 100, "grows": 100, "shrinks": 99}
    host.leave_free(Priority.REQUEST.reserved_size)
    assert host.published() == {"essential": 100, "grows": 200, "new": 100, "shrinks": 99}


def test_oversized_update_leaves_no_outdated_container(host: Host) -> None:
    host.publish("key", Priority.CONTAINER)
    host.publish("key", Priority.CONTAINER, FACT_BODY_SIZE_MAX)
    assert not host.published()
    assert host.publisher.is_waiting("key")


def test_new_incarnation_gets_only_the_confirmed_facts(host: Host) -> None:
    host.publish("confirmed", Priority.HOST)
    host.publisher.publish("inherited", EnforcedRecord("old"), is_inherited=True)
    host.writes.flush()
    host.context.facts.new_incarnation(Origin(ME, 2))
    host.writes.restart_incarnation(Origin(ME, 2), [put("id/self", ShortIdRecord(1))])
    host.publisher.reconcile()
    assert list(host.publisher.all(EnforcedRecord)) == list(host.published()) == ["confirmed"]
