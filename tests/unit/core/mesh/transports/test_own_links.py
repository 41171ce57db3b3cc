"""Tests which of a host's links are published as facts."""

from dataclasses import replace

import pytest

from core.facts.types import LinkRecord
from core.mesh.transports.own_links import TINY_MAX, OwnLinks
from core.types import PeerName
from tests.unit.core.contexts import context_of, introduce
from tests.unit.core.playbook import HIGH

UP = LinkRecord("10.0.0.9:6783", True, True, "fastdp")
PENDING = replace(UP, established=False, transport="")


@pytest.mark.parametrize(
    ("hosts", "record", "is_private"),
    [(TINY_MAX, PENDING, False), (TINY_MAX + 1, PENDING, True), (TINY_MAX + 1, UP, False)],
)
def test_new_link_that_carries_no_frames_is_published_only_in_a_tiny_network(
    hosts: int, record: LinkRecord, is_private: bool
) -> None:
    context = context_of()
    introduce(context, *(PeerName(f"02:00:00:00:01:0{number}") for number in range(hosts)))
    links = OwnLinks(context)
    links.put(HIGH, record)
    assert (links.get(HIGH), links.is_private(HIGH)) == (record, is_private)


def test_private_link_comes_and_goes_without_a_fact() -> None:
    context = context_of()
    links = OwnLinks(context)
    links.is_sparse = True
    links.put(HIGH, PENDING)
    links.put(HIGH, UP)
    assert links.all() == {HIGH: UP}
    links.remove(HIGH)
    assert (links.get(HIGH), context.changes) == (None, [])


def test_published_link_stays_published_until_it_is_withdrawn() -> None:
    links = OwnLinks(context_of())
    links.is_sparse = True
    links.put(HIGH, UP)
    links.publish(HIGH)
    links.put(HIGH, PENDING)
    assert links.published() == {HIGH: PENDING}
    links.withdraw(HIGH)
    assert (links.published(), links.get(HIGH)) == ({}, PENDING)
