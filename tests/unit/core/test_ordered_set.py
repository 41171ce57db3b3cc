"""Tests `OrderedSet`."""

import copy
import pickle

import pytest

from core.ordered_set import OrderedSet


def test_items_keep_the_position_of_their_first_insertion() -> None:
    items = OrderedSet(iter("cab"))
    items.add("c")
    items.add_all("dad")
    assert list(items) == ["c", "a", "b", "d"]
    assert items == OrderedSet("abcd")


def test_only_remove_fails_for_a_missing_item() -> None:
    items = OrderedSet("ab")
    items.remove("a")
    items.discard("a")
    with pytest.raises(KeyError):
        items.remove("a")
    assert list(items) == ["b"]


def test_copies_are_ordered_sets_of_their_own() -> None:
    items = OrderedSet([(2, 1), (1, 2)])
    for other in (items.copy(), copy.deepcopy(items), pickle.loads(pickle.dumps(items))):
        other.add((0, 0))
        assert list(other) == [(2, 1), (1, 2), (0, 0)]
    assert len(items) == 2
