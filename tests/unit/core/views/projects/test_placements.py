"""Tests which declarations of a project count after one of its hosts was reinstalled."""

import pytest

from core.compose.claims import DataClaim
from core.facts.index import FactIndex
from core.facts.types import ProjectRecord
from core.types import PeerName
from core.views.projects.placements import Placements
from crdt.fact import Origin
from tests.unit.core.playbook import HIGH, LOW, ME
from tests.unit.core.views.projects.placed_shop import PLACEMENT, declaration

VPS, PREDECESSOR, SUCCESSOR = ME, LOW, HIGH


def record(host: str, words: str = PLACEMENT, replaces: tuple[PeerName, ...] = ()) -> ProjectRecord:
    declared = declaration(host, words)
    return ProjectRecord("1", host, declared.words, declared.placement, replaces=replaces)


def placements(records: dict[PeerName, ProjectRecord], *claims: DataClaim) -> Placements:
    return Placements(FactIndex(Origin(ME, 1)), records, list(records), claims)


@pytest.mark.parametrize("others", ["web", ""])
@pytest.mark.parametrize(
    ("generation", "has_data", "expected"), [(0, True, [SUCCESSOR]), (0, False, None), (1, True, None)]
)
def test_service_that_its_host_does_not_know_is_expected_if_it_has_data_and_was_not_removed(
    others: str, generation: int, has_data: bool, expected: list[str] | None
) -> None:
    records = {VPS: record("vps", f"home=db,queue vps={others}"), SUCCESSOR: record("home", f"home=db vps={others}")}
    claim = DataClaim("home", generation, project="shop", service="queue", peer=SUCCESSOR, has_data=has_data)
    assert placements(records, claim).expected.get("queue") == expected


def test_service_that_the_predecessor_never_knew_is_expected_on_a_host_without_a_declaration() -> None:
    words = f"{PLACEMENT} nas=backup"
    records = {
        VPS: record("vps", words),
        SUCCESSOR: record("home", words, (PREDECESSOR,)),
        PREDECESSOR: record("home", f"{PLACEMENT} nas="),
    }
    assert placements(records).expected == {"backup": ["nas"], "db": [SUCCESSOR], "web": [VPS]}


def test_service_that_the_current_hosts_leave_to_each_other_is_expected_on_both() -> None:
    records = {
        VPS: record("vps"),
        SUCCESSOR: record("home", "home=web vps=db", (PREDECESSOR,)),
        PREDECESSOR: record("home"),
    }
    assert placements(records).expected["db"] == sorted((VPS, SUCCESSOR))


def test_declaration_of_the_predecessor_counts_if_there_is_no_other() -> None:
    alone = placements({SUCCESSOR: record("home", "home=", (PREDECESSOR,)), PREDECESSOR: record("home", "home=db")})
    assert alone.expected == {"db": [PREDECESSOR]}
    assert [it.peer for it in alone.ranked((), bool, lambda *_: "")] == [PREDECESSOR]
