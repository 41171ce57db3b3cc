"""Tests the queries of the history file, also of a damaged one."""

import contextlib
import random

import pytest

from adapters.agent.storage.history_reader import HistoryError, learnt, past, timeline
from tests.unit.adapters.agent.storage.histories import Host


def test_query_before_the_first_entry_or_without_a_file_fails(host: Host) -> None:
    host.restart(5)
    host.write_fact(10, "a")
    with pytest.raises(HistoryError, match="begins at 1970-01-01 00:00:00"):
        past(host.path, -1)
    with pytest.raises(HistoryError, match="there is no history"):
        past(host.path.with_name("none.db"), 1)


def test_backward_clock_step_is_flagged_in_the_result(host: Host) -> None:
    host.write_fact(1_000, "a")
    host.write_fact(2_000, "b")
    host.write_fact(1_500, "c")
    result = past(host.path, 1_600)
    assert (result.entry_ms, result.is_stepped) == (1_500, True)
    assert host.at(1_600) == host.store
    result = past(host.path, 1_200)
    assert (result.entry_ms, result.is_stepped) == (1_000, False)


def test_modified_entry_is_detected_as_damage(host: Host) -> None:
    host.write_fact(10, "a", b"harmless")
    host.history.close()
    host.path.write_bytes(host.path.read_bytes().replace(b"harmless", b"harmful!"))
    with pytest.raises(HistoryError, match="damaged"):
        past(host.path, 10)


def test_key_search_returns_every_past_version_exactly_once(host: Host) -> None:
    host.write_fact(10, "ip/c1/a200001", b"1")
    host.restart(15)
    host.write_fact(20, "ip/c1/a200001", None)
    host.write_fact(30, "ip/c2/a200001", b"2")
    host.write_fact(40, "ip/c2/a200002", b"3")
    versions = learnt(host.path, ["/a200001"])
    assert [(version.at_ms, version.fact.key, version.fact.body) for version in versions] == [
        (10, "ip/c1/a200001", b"1"),
        (20, "ip/c1/a200001", None),
        (30, "ip/c2/a200001", b"2"),
    ]
    assert len(learnt(host.path, ["/a200001"], until=versions[1].number)) == 2


@pytest.mark.parametrize("seed", range(8))
def test_random_bit_flips_raise_only_history_errors(host: Host, seed: int) -> None:
    rng = random.Random(seed)
    for number in range(1, 40):
        host.write_fact(number * 10, f"key-{number % 9}", b"body" * number)
    host.history.close()
    intact = host.path.read_bytes()
    for _ in range(40):
        content = bytearray(intact)
        for _ in range(rng.choice((1, 2, 20))):
            content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        host.path.write_bytes(content)
        for query in (
            lambda: past(host.path, 300),
            lambda: learnt(host.path, ["key"]),
            lambda: timeline(host.path, 9, 9),
        ):
            with contextlib.suppress(HistoryError):
                query()
        host.restart(500)
        host.write_fact(510, "after")
        host.history.close()
