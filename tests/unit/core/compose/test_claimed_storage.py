"""Tests how a claim follows its storage, and which claims replace others."""

from dataclasses import replace

import pytest

from core.compose.claimed_storage import State, Storage, Use, first_seen, observed, resumed, storage_of, with_earlier_of
from core.compose.claims import REPLACED_MAX, DataClaim, in_force, next_generation, replacing
from core.containers.description import Sighting

USED = DataClaim(
    "a", 1, project="shop", service="db", peer="A", has_data=True, storage=("v",), used=("v",), inodes=(0,)
)
DIRECTORY = replace(USED, storage=("/d",), used=("/d",), inodes=(7,))
GONE, BACK = Sighting("v", False), Sighting("v", True)
REMOVED, CREATED = Sighting("v", False, is_witnessed=True), Sighting("v", True, is_witnessed=True, is_new=True)


def after(claim: DataClaim, *sightings: Sighting, is_running: bool = False, has_started: bool = False) -> tuple:
    in_use = claim.storage if is_running else ()
    for sighting in sightings:
        claim = observed(claim, {sighting.source: sighting}, Use(in_use, has_started))
    return claim.has_data, bool(claim.missing), bool(claim.lost)


@pytest.mark.parametrize(
    ("sightings", "expected"),
    [
        ([REMOVED], (False, False, False)),
        ([REMOVED, CREATED], (True, False, False)),
        ([GONE], (True, True, False)),
        ([GONE, BACK], (True, False, False)),
        ([GONE, CREATED], (True, True, True)),
        ([GONE, CREATED, REMOVED, BACK], (True, True, True)),
    ],
)
def test_only_a_removal_that_the_agent_has_seen_is_deliberate(sightings: list, expected: tuple) -> None:
    assert after(USED, *sightings) == expected


def test_a_directory_is_missing_unless_its_service_has_emptied_it() -> None:
    assert after(DIRECTORY, Sighting("/d", False, inode=7), is_running=True) == (True, False, False)
    assert after(DIRECTORY, Sighting("/d", False, inode=7)) == (True, True, False)
    assert after(DIRECTORY, Sighting("/d", False, inode=8), is_running=True) == (True, True, False)
    assert after(DIRECTORY, Sighting("/d", False, inode=8), is_running=True, has_started=True) == (True, True, True)


def test_a_new_claim_remembers_a_mount_point_while_its_path_is_unused() -> None:
    bare = Sighting("/d", False, inode=8, directory="mount point")
    forced = replace(DIRECTORY, generation=2, used=(), inodes=())
    claim = with_earlier_of(forced, [observed(DIRECTORY, {"/d": bare}, Use())])
    for has_files in (False, True):
        claim = observed(claim, {"/d": Sighting("/d", has_files, inode=9, directory="blank disk")}, Use())
    assert after(claim) == (True, False, False)
    assert after(claim, replace(bare, is_present=True)) == (True, True, True)


def in_state(state: State, identity: str) -> DataClaim:
    def listed(*states: State) -> tuple[str, ...]:
        return (identity,) * (state in states)

    return replace(
        USED,
        storage=(identity,),
        used=(identity,) * (state is not State.UNUSED),
        directories=("original",) * (state is not State.UNUSED),
        missing=listed(State.EMPTIED, State.MISSING, State.LOST),
        emptied=listed(State.EMPTIED),
        lost=listed(State.LOST),
    )


ORIGINAL, OTHER = Sighting("/d", True, inode=2, directory="original"), Sighting("/d", True, inode=2, directory="other")
IDLE, RUNNING, STARTED = Use(), Use(("/d",)), Use(("/d",), has_started=True)


@pytest.mark.parametrize(
    ("sighting", "use", "expected"),
    [
        (BACK, IDLE, "USED USED USED USED LOST"),
        (CREATED, IDLE, "USED USED LOST LOST LOST"),
        (REMOVED, IDLE, "UNUSED UNUSED MISSING MISSING LOST"),
        (GONE, IDLE, "UNUSED MISSING MISSING MISSING LOST"),
        (ORIGINAL, STARTED, "USED USED USED USED USED"),
        (replace(ORIGINAL, is_present=False), RUNNING, "UNUSED UNUSED UNUSED UNUSED UNUSED"),
        (replace(ORIGINAL, is_present=False), IDLE, "UNUSED EMPTIED EMPTIED EMPTIED EMPTIED"),
        (OTHER, RUNNING, "USED USED USED USED LOST"),
        (OTHER, STARTED, "USED USED USED LOST LOST"),
        (replace(OTHER, is_new=True), IDLE, "USED LOST LOST LOST LOST"),
        (replace(OTHER, is_present=False), STARTED, "UNUSED LOST LOST LOST LOST"),
        (replace(OTHER, is_present=False), RUNNING, "UNUSED MISSING MISSING MISSING MISSING"),
        (Sighting("/d", False), STARTED, "UNUSED MISSING MISSING MISSING MISSING"),
        (replace(OTHER, is_in_ram=True), IDLE, "UNUSED UNUSED UNUSED LOST LOST"),
    ],
)
def test_each_finding_in_each_state(sighting: Sighting, use: Use, expected: str) -> None:
    name = sighting.source
    claims = (observed(in_state(state, name), {name: sighting}, use) for state in State)
    assert " ".join(storage_of(claim).get(name, Storage()).state.name for claim in claims) == expected


@pytest.mark.parametrize("state", State)
def test_storage_that_hangs_keeps_its_state(state: State) -> None:
    assert storage_of(observed(in_state(state, "/d"), {}, STARTED)) == storage_of(in_state(state, "/d"))


@pytest.mark.parametrize(
    ("fields", "sighting", "use", "has_data"),
    [
        ({}, replace(OTHER, is_present=False), IDLE, False),
        ({}, replace(OTHER, is_present=False), RUNNING, True),
        ({"replaces": ("db B 1",)}, replace(OTHER, is_present=False), IDLE, True),
        ({}, Sighting("/d", False), IDLE, True),
    ],
    ids=["never ran", "running", "awaits its backup", "invisible"],
)
def test_a_directory_that_never_had_files_is_no_data(
    fields: dict, sighting: Sighting, use: Use, has_data: bool
) -> None:
    assert observed(replace(in_state(State.UNUSED, "/d"), **fields), {"/d": sighting}, use).has_data == has_data


def test_a_volume_that_was_created_before_its_claim_returned_is_lost() -> None:
    assert after(resumed(USED, {"v": CREATED}), CREATED) == (True, True, True)
    assert resumed(USED, {"v": BACK}) == USED


def test_an_absent_volume_of_0_16_0_was_deleted_unless_the_host_was_restored() -> None:
    unwatched = replace(USED, generation=0, used=(), inodes=())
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
