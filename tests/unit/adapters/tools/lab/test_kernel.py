"""Tests the names of a lab's namespaces, and the size of its token buckets."""

import pytest

from adapters.tools.lab.kernel import Namespace, burst_bytes, parse_name


@pytest.mark.parametrize(
    "namespace",
    [Namespace("a", "B"), Namespace("a-b", "C"), Namespace("a-b", "C", "web-1"), Namespace("a", "B", "c_1")],
)
def test_namespace_name_round_trips_through_the_parser(namespace: Namespace) -> None:
    assert parse_name(namespace.name) == namespace


@pytest.mark.parametrize("name", ["other", "wnlab-", "wnlab-x", "wnlab--x", "wnlab-x-", "wnlab-x-A."])
def test_namespaces_that_belong_to_no_lab_are_ignored(name: str) -> None:
    assert parse_name(name) is None


def test_a_token_bucket_holds_a_whole_segment_and_a_tick_of_its_rate() -> None:
    assert burst_bytes("100kbit") == 65_536
    assert burst_bytes("1gbit") == 1_250_000
