"""Tests which locks are in force, given the entries of the access list."""

from core.facts.keys import access_key
from core.membership.lock.saved_state import CANCELLED, LOCKED, REVOKED, UNLOCKED, locks_in


def test_unlock_lifts_only_the_lock_that_it_names_in_any_order() -> None:
    entries = [access_key(LOCKED, "seen"), access_key(LOCKED, "concurrent"), access_key(UNLOCKED, "seen")]
    assert locks_in(entries) == locks_in(reversed(entries)) == ("concurrent",)


def test_other_entries_neither_lock_nor_unlock() -> None:
    others = [access_key(REVOKED, "tag"), access_key(CANCELLED, "tag"), "malformed"]
    assert locks_in(others) == ()
    assert locks_in([access_key(LOCKED, "tag"), *others]) == ("tag",)
