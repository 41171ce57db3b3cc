"""Tests the conversion of the fields of facts to and from MessagePack values."""

import msgpack
import pytest

from core.facts.causes import Reason
from core.facts.fields import READERS, Cidrs, stored


@pytest.mark.parametrize("number", [-1, 0, (1 << 63) - 1, 1 << 63, 1 << 128])
def test_integers_up_to_the_end_of_the_ipv6_space_survive_a_round_trip(number: int) -> None:
    assert READERS[int](msgpack.unpackb(msgpack.packb(stored(number)))) == number


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (int, True),
        (int, bytes(16)),
        (bool, 1),
        (str, b"text"),
        (bytes, "text"),
        (tuple[str, ...], "text"),
        (tuple[str, ...], ["text", 1]),
        (tuple[int, ...], [1, "2"]),
        (Cidrs, ["10.32.0.1/24", "10.32.0.1/33"]),
        (Reason, 1),
    ],
)
def test_value_of_the_wrong_type_is_read_as_none(annotation: object, value: object) -> None:
    assert READERS[annotation](value) is None
