"""Tests how hosts are divided into sides, and how sides join. Each letter is a host."""

import pytest

from core.mesh.connections.sides import Groups, Pair, Peers, Sides, divided, joined, separated_from
from core.types import PeerName


def hosts(letters: str) -> Peers:
    return frozenset(map(PeerName, letters))


def sides(text: str) -> Sides:
    return tuple(map(hosts, text.split()))


def pairs(text: str) -> list[Pair]:
    return [(PeerName(one), PeerName(other)) for one, other in text.split()]


@pytest.mark.parametrize(
    ("targets", "cuts", "expected"),
    [
        ("ab dc", "bc", "ab cde"),
        ("ba", "ca", "abde c"),
        ("ba", "ca da", "abe cd"),
        ("", "ba cb", "acde b"),
        ("", "ba ca cb", "ade b c"),
    ],
)
def test_groups_share_a_side_unless_one_has_forgotten_the_other(targets: str, cuts: str, expected: str) -> None:
    for order in (pairs(cuts), pairs(cuts)[::-1]):
        assert divided(hosts("abcde"), Groups(pairs(targets)), order) == sides(expected)


@pytest.mark.parametrize(
    ("new", "expected"),
    [("", "ab c d"), ("ab xy", "ab c d"), ("xc", "ab cx d"), ("bc", "abc d"), ("xc xd", "ab cdx"), ("bc cd", "")],
)
def test_pairs_join_sides_and_add_hosts(new: str, expected: str) -> None:
    assert joined(sides("ab c d"), pairs(new)) == sides(expected)


@pytest.mark.parametrize(("host", "reached", "expected"), [("a", "abcd", "cd"), ("x", "xc", "abd"), ("x", "x", "abcd")])
def test_host_without_a_side_keeps_to_those_that_it_reaches(host: str, reached: str, expected: str) -> None:
    assert separated_from(PeerName(host), sides("ab c d"), hosts(reached)) == hosts(expected)
