"""Tests how a claim follows its storage, and which claims replace others."""

from dataclasses import replace

import pytest

from core.compose.claimed_storage import State, Use, first_seen, observed, storage_of
from core.compose.claims import REPLACED_MAX, DataClaim, in_force, next_generation, replacing
from core.containers.description import Sighting

USED = DataClaim("a", 1, project="shop", service="db", peer="A", has_data=True, storage=("v",), used=("v",), engine="1")
GONE, BACK = Sighting("v", False), Sighting("v", True)
REMOVED, CREATED = Sighting("v", False, is_witnessed=True), Sighting("v", True, is_witnessed=True, is_new=True)
FILES, EMPTY = Sighting("/d", True, inode=7, exists=True), Sighting("/d", False, inode=7, exists=True)
IDLE, RUNNING, REINSTALLED = Use(engine="1"), Use(("/d", "v"), engine="1"), Use(engine="2")


def after(claim: DataClaim, *sightings: Sighting, use: Use = IDLE) -> tuple:
    for sighting in sightings:
        claim = observed(claim, {sighting.source: sighting}, use)
    return claim.has_data, bool(claim.missing), bool(claim.lost)


def in_state(state: State, identity: str) -> DataClaim:
    def listed(*states: State) -> tuple[str, ...]:
        return (identity,) * (state in states)

    return replace(
        USED,
        storage=(identity,),
        used=(identity,) * (state is not State.UNUSED),
        missing=listed(State.EMPTIED, State.MISSING, State.LOST, State.RETIRED),
        emptied=listed(State.EMPTIED, State.RETIRED),
        lost=listed(State.LOST, State.RETIRED),
    )


def from_0_18(state: State, **fields: tuple) -> DataClaim:
    return replace(in_state(state, "/d"), **{"engine": "", "inodes": (7,), "directories": ("7-birth",), **fields})


def next_states(claims: list[DataClaim], sighting: Sighting, use: Use) -> str:
    name = sighting.source
    return " ".join(storage_of(observed(it, {name: sighting}, use)).get(name, State.UNUSED).name for it in claims)


@pytest.mark.parametrize(
    ("sightings", "expected"),
    [
        ([REMOVED], (False, False, False)),
        ([REMOVED, CREATED], (True, False, False)),
        ([GONE], (True, True, False)),
        ([GONE, BACK], (True, False, False)),
        ([GONE, CREATED], (True, True, False)),
    ],
)
def test_only_a_removal_that_the_agent_has_seen_is_deliberate(sightings: list, expected: tuple) -> None:
    assert after(USED, *sightings) == expected


@pytest.mark.parametrize(
    ("sighting", "use", "expected"),
    [
        (BACK, IDLE, "USED USED USED USED LOST"),
        (CREATED, IDLE, "USED USED EMPTIED LOST LOST"),
        (CREATED, RUNNING, "USED USED USED LOST LOST"),
        (REMOVED, IDLE, "UNUSED UNUSED EMPTIED MISSING LOST"),
        (GONE, IDLE, "UNUSED EMPTIED EMPTIED MISSING LOST"),
        (FILES, IDLE, "USED USED USED USED LOST"),
        (EMPTY, RUNNING, "UNUSED UNUSED EMPTIED MISSING LOST"),
        (EMPTY, IDLE, "UNUSED EMPTIED EMPTIED MISSING LOST"),
        (EMPTY, replace(IDLE, is_known=False), "UNUSED USED EMPTIED MISSING LOST"),
        (Sighting("/d", False), RUNNING, "UNUSED EMPTIED EMPTIED MISSING LOST"),
        (replace(FILES, is_expendable=True), IDLE, "UNUSED UNUSED UNUSED MISSING LOST"),
        (EMPTY, replace(RUNNING, found_empty=("/d",)), "UNUSED UNUSED UNUSED LOST LOST"),
        (FILES, replace(RUNNING, stand_ins=("/d",)), "USED USED USED LOST LOST"),
        (GONE, REINSTALLED, "UNUSED MISSING MISSING MISSING MISSING"),
        (CREATED, REINSTALLED, "USED LOST LOST LOST LOST"),
        (BACK, REINSTALLED, "USED USED USED USED USED"),
        (EMPTY, REINSTALLED, "UNUSED MISSING MISSING MISSING LOST"),
        (FILES, REINSTALLED, "USED USED USED USED LOST"),
        (FILES, replace(REINSTALLED, stand_ins=("/d",)), "USED LOST LOST LOST LOST"),
    ],
)
def test_each_finding_in_each_state(sighting: Sighting, use: Use, expected: str) -> None:
    assert next_states([in_state(state, sighting.source) for state in list(State)[:5]], sighting, use) == expected


@pytest.mark.parametrize(
    ("sighting", "use", "expected"),
    [
        (FILES, replace(IDLE, uncovered=("/d",)), "RETIRED RETIRED"),
        (EMPTY, replace(IDLE, uncovered=("/d",)), "EMPTIED EMPTIED"),
        (FILES, replace(REINSTALLED, uncovered=("/d",)), "LOST LOST"),
        (FILES, IDLE, "USED RETIRED"),
        (FILES, RUNNING, "USED USED"),
        (FILES, replace(IDLE, covered=("/d",)), "USED USED"),
    ],
    ids=["stray files", "no files", "reinstalled", "later", "a plain start", "mounted again"],
)
def test_files_under_a_retired_disk_are_not_its_data(sighting: Sighting, use: Use, expected: str) -> None:
    assert next_states([in_state(state, "/d") for state in (State.USED, State.RETIRED)], sighting, use) == expected


@pytest.mark.parametrize(
    ("sighting", "expected"),
    [
        (FILES, "USED USED USED USED"),
        (replace(FILES, inode=8), "USED USED MISSING LOST"),
        (EMPTY, "EMPTIED EMPTIED MISSING LOST"),
        (replace(EMPTY, inode=8), "MISSING MISSING MISSING LOST"),
        (Sighting("/d", False), "MISSING MISSING MISSING LOST"),
        (replace(EMPTY, inode=8, is_expendable=True), "UNUSED UNUSED MISSING LOST"),
    ],
    ids=["its disk", "other files", "emptied in place", "a bare mount point", "gone", "a rotated log"],
)
def test_what_0_18_0_has_missed_stays_missing_until_it_returns(sighting: Sighting, expected: str) -> None:
    assert next_states([from_0_18(state) for state in list(State)[1:5]], sighting, IDLE) == expected


def test_an_inode_of_0_18_0_is_kept_only_while_its_path_is_missing() -> None:
    claim = observed(from_0_18(State.USED), {"/d": Sighting("/d", False)}, IDLE)
    assert (claim.engine, claim.inodes, claim.directories) == ("1", (7,), ())
    assert observed(claim, {"/d": FILES}, IDLE) == in_state(State.USED, "/d")


def test_a_copy_that_0_18_0_has_made_of_a_claim_may_be_that_of_a_reinstalled_host() -> None:
    assert next_states([replace(in_state(State.USED, "/d"), engine="")], EMPTY, IDLE) == "MISSING"


def test_an_inode_that_the_stand_in_has_too_shows_no_return() -> None:
    assert after(from_0_18(State.LOST, earlier=("-,7-later",)), FILES, FILES) == (True, True, True)


@pytest.mark.parametrize("state", State)
def test_storage_that_hangs_or_lacks_its_disk_keeps_its_state_and_its_engine(state: State) -> None:
    claim = observed(in_state(state, "/d"), {}, REINSTALLED)
    assert storage_of(claim) == storage_of(in_state(state, "/d"))
    assert claim.engine == ("2" if state is State.UNUSED else "1")


def test_a_start_on_a_new_volume_is_reported_only_after_a_loss() -> None:
    states = (State.UNUSED, State.EMPTIED)
    assert [observed(in_state(it, "v"), {"v": CREATED}, RUNNING).found_empty for it in states] == [(), ("v",)]


@pytest.mark.parametrize(
    ("fields", "sighting", "use", "has_data"),
    [
        ({}, EMPTY, IDLE, False),
        ({}, EMPTY, RUNNING, True),
        ({"replaces": ("db B 1",)}, EMPTY, IDLE, True),
        ({}, Sighting("/d", False), IDLE, True),
    ],
    ids=["never ran", "running", "awaits its backup", "invisible"],
)
def test_a_directory_that_never_had_files_is_no_data(
    fields: dict, sighting: Sighting, use: Use, has_data: bool
) -> None:
    assert observed(replace(in_state(State.UNUSED, "/d"), **fields), {"/d": sighting}, use).has_data == has_data


def test_an_absent_volume_of_0_16_0_was_deleted_unless_the_host_was_restored() -> None:
    unwatched = replace(USED, generation=0, used=())
    assert after(first_seen(unwatched, {"v": GONE}, is_restored=False), GONE) == (False, False, False)
    assert after(first_seen(unwatched, {"v": GONE}, is_restored=True), GONE) == (True, True, False)


def test_a_higher_generation_replaces_only_what_it_has_seen() -> None:
    other = replace(USED, host="b", peer="B", generation=9)
    assert in_force([USED, other]) == [USED, other]
    successor = replace(other, replaces=replacing([USED]))
    assert in_force([USED, successor]) == [successor]
    assert len(in_force([replace(USED, generation=next_generation([successor])), successor])) == 2


def test_an_older_version_takes_a_service_that_was_given_to_it() -> None:
    older = replace(USED, host="b", peer="B", generation=0, placed_on=("b",))
    giver = replace(USED, placed_on=("a",), replaces=replacing([older]))
    assert in_force([giver, older]) == [giver]
    assert in_force([replace(giver, placed_on=("b",)), older]) == [older]


def test_a_claim_names_a_limited_number_of_predecessors_and_the_newest_first() -> None:
    claim = USED
    for number in range(2 * REPLACED_MAX):
        claim = replace(claim, peer=f"P{number}", replaces=replacing([claim]))
    assert (len(claim.replaces), claim.replaces[0]) == (REPLACED_MAX, f"db P{2 * REPLACED_MAX - 2} 1")


def test_the_removal_of_a_volume_keeps_the_claim_to_a_directory_that_the_agent_cannot_see() -> None:
    assert after(replace(USED, storage=("v", "/d")), REMOVED) == (True, False, False)
