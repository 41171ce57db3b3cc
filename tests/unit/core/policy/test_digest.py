"""Tests the IDs of the entries of the policy maps."""

from core.policy.digest import Numbers

COLLIDING = (39_506, 40_625)
"""Two values with the same 32-bit hash."""


def test_id_does_not_depend_on_what_was_numbered_before() -> None:
    busy = Numbers()
    busy.of("db")
    assert busy.of("web") == Numbers().of("web") != busy.of("db")


def test_colliding_values_get_distinct_ids_until_the_first_is_forgotten() -> None:
    numbers, (first, second) = Numbers(), COLLIDING
    contested = numbers.of(first)
    assert numbers.of(second) != contested
    numbers.forget(first)
    assert numbers.of(second) != contested, "an ID that is in use does not change"
    numbers.forget(second)
    assert numbers.of(second) == contested
