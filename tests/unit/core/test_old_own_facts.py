"""Tests how the first start converts the journal of an earlier release. `tests/stored_data` has real journals."""

import pytest

from core.context import Context
from core.facts.keys import forgotten_key, home_key, invitation_key, peer_key, separation_key
from core.facts.types import ForgottenRecord, HomeRecord, InvitationRecord, PeerRecord, SeparationRecord, gone, put
from core.mesh.connections.stored_sides import StoredSides
from core.old_own_facts import convert_own_facts
from core.types import PeerName
from tests.unit.core.contexts import context_of, introduce, link_to, publish
from tests.unit.core.mesh.connections.known_facts import A, B, C, D, context_with
from tests.unit.core.playbook import HIGH, ME

HOME = put(home_key(), HomeRecord("10.32.0.0/12", "ring"))
FORGOTTEN = ForgottenRecord("192.0.2.2", separates=True)


def journal_with(command: ForgottenRecord, own: str = "0.12.0", neighbour: str = "0.12.0") -> Context:
    """Return the journal of a host whose neighbour has forgotten B."""
    context = context_of()
    for peer, version in ((ME, own), (HIGH, neighbour), (B, "0.12.0")):
        introduce(context, peer, version=version)
        publish(context, peer, HOME)
    publish(context, HIGH, link_to(ME), put(forgotten_key(B), command))
    publish(context, ME, link_to(HIGH))
    return context


def converted_sides(context: Context) -> list[list[PeerName]]:
    convert_own_facts(context)
    return sorted(sorted(side) for side in StoredSides(context).get())


def test_second_upgrade_keeps_the_sides_that_are_out_of_reach() -> None:
    changes = {peer: [HOME, put(peer_key(), PeerRecord(peer, "0.12.0", 6783, 0))] for peer in (A, B, C, D)}
    changes[A] += (
        put(separation_key(), SeparationRecord(1, (f"{A} {B}", C, D))),
        put(forgotten_key(B), FORGOTTEN),
    )
    assert converted_sides(context_with(changes)) == [[A], [B], [C], [D]]


@pytest.mark.parametrize(
    ("own", "neighbour", "has_record", "sides"),
    [
        pytest.param("0.12.0", "0.12.0", False, [[B], [ME, HIGH]], id="first upgrade"),
        pytest.param("0.14.0", "0.12.0", False, [[B], [ME, HIGH]], id="nothing was converted yet"),
        pytest.param("0.12.0", "0.12.0", True, [[B], [ME, HIGH]], id="upgrade after a downgrade"),
        pytest.param("0.12.0", "0.13.0", True, [], id="neighbour stores sides"),
        pytest.param("0.13.0", "0.12.0", True, [], id="upgrade from a version that stores sides"),
    ],
)
def test_commands_are_converted_unless_a_connected_host_has_maintained_the_stored_sides(
    own: str, neighbour: str, has_record: bool, sides: list[list[PeerName]]
) -> None:
    context = journal_with(FORGOTTEN, own, neighbour)
    if has_record:
        publish(context, ME, put(separation_key(), SeparationRecord(1, ())))
    assert converted_sides(context) == sorted(sides)


def test_hosts_that_are_still_connected_stay_together_and_are_never_converted_again() -> None:
    context = journal_with(FORGOTTEN)
    publish(context, B, link_to(ME))
    publish(context, ME, link_to(B))
    assert converted_sides(context) == []
    assert StoredSides(context).exists


def test_forgotten_host_that_has_left_is_not_separated() -> None:
    context = journal_with(FORGOTTEN)
    publish(context, B, gone(home_key(), HomeRecord))
    assert converted_sides(context) == []


def test_command_that_stores_its_own_sides_is_left_alone() -> None:
    context = journal_with(ForgottenRecord("192.0.2.2", separates=True, stores_sides=True))
    assert converted_sides(context) == []
    assert not StoredSides(context).exists


def test_invitation_without_a_tag_gets_that_of_the_oldest_password() -> None:
    context = context_of(invitation_tags=("new", "old"))
    for name, tag in (("untagged", ""), ("tagged", "new")):
        publish(context, ME, put(invitation_key(name), InvitationRecord(name, "key", True, 1, tag)))
    convert_own_facts(context)
    tags = {record.id: record.password for _, record in context.facts.of(ME, InvitationRecord)}
    assert tags == {"untagged": "old", "tagged": "new"}
