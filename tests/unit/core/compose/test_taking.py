"""Tests one example of each relation between another host's claim and a placement on the host `a`."""

from dataclasses import replace

import pytest

from core.compose.claims import DataClaim
from core.compose.taking import MountedData, Relation, Service, Taker, Taking

OTHER = DataClaim("b", 1, project="shop", service="db", peer="B", has_data=True, placed_on=("b",), named=("a", "b"))
OWN = replace(OTHER, host="a", peer="A", placed_on=("a",), named=("a",), storage=("v",), used=("v",))
SERVICE = Service("db", (), [MountedData("v", True)], ["a"], placed=(), running=(), with_container=(), overruled=())
TAKER = Taker("a", "A", named=["a"], connected=["a", "b"], has_placement=False, claims=(), claimed=())
ALONE = replace(OTHER, named=("b",))
EXAMPLES = {
    "an accepted replica": (Relation.REPLICA, [replace(OTHER, placed_on=("a", "b"))], {"hosts": ["a", "b"]}, ""),
    "a replica again": (Relation.REPLICA, [OTHER, OWN], {"hosts": ["a", "b"]}, ""),
    "a new replica": (Relation.NEW_REPLICA, [OTHER], {"hosts": ["a", "b"]}, "force"),
    "a move": (Relation.PREDECESSOR, [OTHER], {}, "force replaced"),
    "a move after a wipe": (Relation.PREDECESSOR, [replace(ALONE, has_data=False)], {}, "replaced"),
    "a lost host": (Relation.PREDECESSOR, [replace(ALONE, host="c", named=("c",))], {}, "force replaced"),
    "a namesake": (Relation.NAMESAKE, [ALONE], {}, "force"),
    "a conversion": (Relation.SEPARATE, [ALONE], {"running": ["a"]}, ""),
    "a namesake again": (Relation.SEPARATE, [ALONE, OWN], {}, ""),
    "a former replica": (Relation.DROPPED, [OTHER, OWN], {"placed": ["a", "b"]}, "replaced"),
    "an overruled host": (Relation.DROPPED, [replace(OTHER, generation=0), OWN], {"overruled": ["b"]}, "replaced"),
    "a healed partition": (Relation.DISPUTE, [OTHER, OWN], {"running": ["a"]}, "force replaced"),
    "an empty host": (Relation.DISPUTE, [replace(OTHER, host="c"), replace(OWN, has_data=False)], {}, "force replaced"),
    "an unreachable host": (Relation.DORMANT, [replace(OTHER, host="c"), OWN], {}, ""),
    "a host that has given it away": (Relation.DORMANT, [replace(OTHER, placed_on=("a",)), OWN], {}, ""),
    "a choice": (Relation.DORMANT, [OTHER, replace(OWN, named=("a", "b"))], {"running": ["a"]}, ""),
    "a lost disk": (Relation.BACKUP, [replace(OTHER, host="c"), replace(OWN, missing=("v",))], {}, "replaced"),
}


@pytest.mark.parametrize("example", EXAMPLES)
def test_another_claim_needs_force_or_is_replaced(example: str) -> None:
    relation, claims, fields, expected = EXAMPLES[example]
    taking = Taking(replace(SERVICE, claims=claims, **fields), TAKER)
    outcome = ["force"] * bool(taking.rivals()) + ["replaced"] * bool(taking.claimed(["v"]).replaces)
    assert (taking.relation(claims[0]), " ".join(outcome)) == (relation, expected)


def test_each_relation_has_an_example() -> None:
    assert {relation for relation, *_ in EXAMPLES.values()} == set(Relation)
