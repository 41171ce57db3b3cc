"""Tests serialization of typed values: strict validation, compatibility between versions, and omission of secrets."""

from dataclasses import dataclass, field, fields
from enum import Enum
from typing import Any, NamedTuple

import pytest

from core.config import Config
from core.events import CommandReceived, LinkUp, OpsDone, Received
from core.formats.serialization import SECRET, PlainError, codec_of
from core.ipam.address_range import universe_of
from core.types import Instant, PeerName


class Colour(Enum):
    RED = "red"


@dataclass(frozen=True, slots=True)
class Older:
    name: str


@dataclass(frozen=True, slots=True)
class Newer:
    name: str
    colour: Colour | None = Colour.RED
    entries: tuple[tuple[str, int], ...] = ()


class Pair(NamedTuple):
    one: int
    other: str = "o"


@dataclass(frozen=True, slots=True)
class WithSecret:
    name: str
    password: str = field(default="", metadata={SECRET: True})


@dataclass(frozen=True, slots=True)
class SecretWithoutDefault:
    password: str = field(metadata={SECRET: True})


@dataclass(frozen=True, slots=True)
class Untyped:
    anything: object


@dataclass(frozen=True, slots=True)
class Either:
    value: int | str


def test_field_missing_from_an_older_version_gets_its_default() -> None:
    plain = codec_of(Older).plain(Older("n"))
    assert codec_of(Newer).typed(plain) == Newer("n", Colour.RED, ())


def test_unknown_field_from_a_newer_version_is_named_in_the_error() -> None:
    plain = codec_of(Newer).plain(Newer("n", None, (("x", 1 << 127),)))
    assert codec_of(Newer).typed(plain) == Newer("n", None, (("x", 1 << 127),))
    with pytest.raises(PlainError, match="colour: unknown field; expected one of name"):
        codec_of(Older).typed(plain)


def test_named_tuples_are_serialized_like_dataclasses() -> None:
    plain = codec_of(Pair).plain(Pair(1, "x"))
    assert plain == {"one": 1, "other": "x"}
    assert codec_of(Pair | Older).typed(["Pair", {"one": 1}]) == Pair(1, "o")
    with pytest.raises(PlainError, match="one: missing"):
        codec_of(Pair).typed({})


def test_secret_fields_are_omitted_and_deserialize_to_their_default() -> None:
    plain = codec_of(WithSecret).plain(WithSecret("n", "hunter2"))
    assert plain == {"name": "n"}
    assert codec_of(WithSecret).typed(plain) == WithSecret("n", "")
    with pytest.raises(PlainError, match="password"):
        codec_of(WithSecret).typed({"name": "n", "password": "hunter2"})


def test_config_fields_named_like_secrets_are_marked_secret() -> None:
    secret_like = [
        item
        for item in fields(Config)
        if any(word in item.name for word in ("password", "secret", "key")) and item.type is not bool
    ]
    assert all(item.metadata.get(SECRET) for item in secret_like)


@pytest.mark.parametrize("kind", [SecretWithoutDefault, Untyped, Either, list[int], float])
def test_unserializable_type_is_rejected_when_the_codec_is_created(kind: Any) -> None:
    with pytest.raises(TypeError):
        codec_of(kind)


@pytest.mark.parametrize(
    ("kind", "plain", "message"),
    [
        (Instant, {"mono_ms": True, "wall_ms": 0}, "mono_ms: expected an integer, found "),
        (Instant, {"mono_ms": 1.0, "wall_ms": 0}, "mono_ms: expected an integer, found "),
        (Instant, {"mono_ms": b"\1" * 65, "wall_ms": 0}, "mono_ms: expected an integer, found "),
        (Instant, {"mono_ms": 1}, "wall_ms: missing"),
        (Instant, [1, 2], "expected an object, found a list"),
        (Received, {"link": 1, "message": b"x"}, "message: message: not a list"),
        (Received, {"link": 1, "message": "x"}, "message: expected binary data"),
        (LinkUp, {"link": 1, "outbound": 1, "remote": {}, "target": None}, "outbound: expected true or false, found 1"),
        (
            LinkUp,
            {"link": 1, "outbound": True, "remote": {"host": "h"}, "target": None},
            "remote.port: missing",
        ),
        (CommandReceived, {"request": 1, "command": ["Dance", {}]}, "command: unknown type 'Dance'"),
        (CommandReceived, {"request": 1, "command": ["Prime"]}, "command: expected 2 items, a type and a value"),
        (
            CommandReceived,
            {"request": 1, "command": ["Forget", {"peers": ["a", 2]}]},
            "command.Forget.peers[1]: expected a string, found 2",
        ),
        (OpsDone, {"results": [[1]]}, "results[0]: expected 2 items, found 1"),
        (
            OpsDone,
            {"results": [[{"verb": "explode", "object": ["Identity", {"short_id": 1}]}, ["Done", {}]]]},
            'results[0][0].verb: expected a Verb, found "explode"',
        ),
    ],
)
def test_deserialization_error_names_the_field_path_and_the_problem(kind: Any, plain: object, message: str) -> None:
    with pytest.raises(PlainError) as error:
        codec_of(kind).typed(plain)
    assert str(error.value).startswith(message)


def test_constructor_validation_error_names_the_field_path() -> None:
    codec = codec_of(Config)
    plain = codec.plain(Config(PeerName("a"), "a", universe=universe_of("10.32.0.0/12,fd00::/64")))
    assert codec.typed(plain).universe == universe_of("fd00::/64,10.32.0.0/12")
    plain["universe"]["parts"].reverse()
    with pytest.raises(PlainError, match=r"universe: .* not in ascending order"):
        codec.typed(plain)
    plain["universe"]["parts"].clear()
    with pytest.raises(PlainError, match="universe: the address range is empty"):
        codec.typed(plain)
