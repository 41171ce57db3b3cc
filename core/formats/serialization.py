"""Converts dataclasses and other typed values to and from plain dicts, lists and scalars, by their type annotations.

The agent uses this to record its inputs and outputs as MessagePack (`--record`), and the simulator for its JSON
scenario files. Decoding is strict: the result has the annotated types at every level, or `PlainError` is raised. Do not
use it for data from other hosts, because it does not limit sizes.
"""

import json
import types
import typing
from collections.abc import Callable
from dataclasses import MISSING, dataclass, fields, is_dataclass
from enum import Enum
from functools import cache
from typing import Any, NewType

from core.errors import PeerFault
from core.formats.stored_names import DROPPED_FIELDS, stored_field, stored_name
from core.protocol import wire
from core.protocol.messages import Message
from crdt.fact import Delta

SECRET = "secret"
"""Key of a field's metadata: `field(default="", metadata={SECRET: True})`."""
INTEGER_SIZE_MAX = 64
"""Bytes. Addresses are the largest integers, and take 17."""
NATIVE_MIN, NATIVE_MAX = -(1 << 63), (1 << 64) - 1
"""The range of MessagePack's integers."""
SHOWN_SIZE_MAX = 60
"""Maximum characters of an invalid value or name that an error quotes."""


class PlainError(Exception):
    """A value does not have the expected type. The message contains the field path and the violated rule."""

    def __init__(self, rule: str, place: str = "") -> None:
        super().__init__(f"{place}: {rule}" if place else rule)
        self.rule = rule
        self.place = place
        """The path of the field, such as `hosts[0].nickname`; empty for the whole value."""

    def within(self, name: str) -> PlainError:
        """Return the same error with the enclosing field, or an index such as `[0]`, prepended to its path."""
        separator = "." if self.place and not self.place.startswith("[") else ""
        return PlainError(self.rule, f"{name}{separator}{self.place}")


@dataclass(frozen=True, slots=True)
class Codec:
    """Writes and reads the values of one type."""

    plain: Callable[[Any], object]  # Any, because the type of a union member cannot be annotated here
    """Returns the plain form of a value."""
    typed: Callable[[Any], Any]  # accepts any input, and returns a value of the type
    """Returns the value of a plain form. Raises: PlainError, and nothing else."""


@cache
def codec_of(kind: Any) -> Codec:  # a type, or a typing construct such as a union
    """Return the codec of a type. Raises: TypeError if the type has no plain form.

    - A dataclass or named tuple becomes a map from field names to values. A version that adds a field with a default
      can therefore read older data.
    - A member of a union of such types becomes `[type, map]`.
    - An enum is written as its value, and an integer beyond 64 bits as bytes.
    - Control messages and deltas are delegated to `core.protocol.wire`, which enforces its own limits.
    - A field with `SECRET` in its metadata is never written, and is read as its default.
    """
    if kind in _GIVEN:
        return _GIVEN[kind]
    if isinstance(kind, NewType):
        return codec_of(kind.__supertype__)
    origin = typing.get_origin(kind)
    if origin is tuple:
        return _tuple(typing.get_args(kind))
    if origin is typing.Union or origin is types.UnionType:
        return _union(typing.get_args(kind))
    if isinstance(kind, type) and issubclass(kind, Enum):
        return _enum(kind)
    if _has_names(kind):
        return _named(kind)
    raise TypeError(f"{kind} has no plain form")


def _tuple(kinds: tuple[Any, ...]) -> Codec:
    if len(kinds) == 2 and kinds[1] is Ellipsis:
        item = codec_of(kinds[0])

        def read_all(value: object) -> tuple[object, ...]:
            return tuple(_at(f"[{index}]", item, part) for index, part in enumerate(_of(list, value)))

        return Codec(lambda value: [item.plain(part) for part in value], read_all)
    items = tuple(codec_of(kind) for kind in kinds)

    def read(value: object) -> tuple[object, ...]:
        parts = _of(list, value)
        if len(parts) != len(items):
            raise PlainError(f"expected {len(items)} items, found {len(parts)}")
        return tuple(_at(f"[{index}]", *pair) for index, pair in enumerate(zip(items, parts, strict=True)))

    return Codec(lambda value: [item.plain(part) for item, part in zip(items, value, strict=True)], read)


def _union(kinds: tuple[Any, ...]) -> Codec:
    present = tuple(kind for kind in kinds if kind is not types.NoneType)
    inner = codec_of(present[0]) if len(present) == 1 else _tagged(present)
    if len(present) == len(kinds):
        return inner
    return Codec(
        lambda value: None if value is None else inner.plain(value),
        lambda value: None if value is None else inner.typed(value),
    )


def _tagged(kinds: tuple[Any, ...]) -> Codec:
    if not all(map(_has_names, kinds)):
        raise TypeError(f"a union of {kinds} has no plain form: only types with named fields can be told apart")
    codecs = {stored_name(kind): codec_of(kind) for kind in kinds}
    assert len(codecs) == len(kinds), "two types of one name in a union"

    def plain(value: object) -> object:
        name = stored_name(type(value))
        return [name, codecs[name].plain(value)]

    def typed(value: object) -> object:
        parts = _of(list, value)
        if len(parts) != 2:
            raise PlainError(f"expected 2 items, a type and a value, found {len(parts)}")
        name = _of(str, parts[0])
        if name not in codecs:
            raise PlainError(f"unknown type {name[:SHOWN_SIZE_MAX]!r}")
        return _at(name, codecs[name], parts[1])

    return Codec(plain, typed)


def _enum(kind: type[Enum]) -> Codec:
    members = {member.value: member for member in kind}

    def typed(value: object) -> Enum:
        if not isinstance(value, str | int) or value not in members:
            raise PlainError(f"expected a {kind.__name__}, found {shown(value)}")
        return members[value]

    return Codec(lambda value: value.value, typed)


def _named(kind: type) -> Codec:
    """Return the codec of a dataclass or named tuple."""
    hints = typing.get_type_hints(kind)
    names, secrets, optional = _fields_of(kind)
    written = {stored_field(name): (name, codec_of(hints[name])) for name in names if name not in secrets}
    for name in secrets:
        if name not in optional:
            raise TypeError(f"{kind.__name__}.{name} is secret and has no default")

    def typed(value: object) -> object:
        record = _of(dict, value)
        for name in record:
            if name not in written and name not in DROPPED_FIELDS.get(kind.__name__, ()):
                raise PlainError(f"unknown field; expected one of {', '.join(written)}", _printable(name))
        arguments: dict[str, object] = {}
        for key, (name, codec) in written.items():
            if key in record:
                arguments[name] = _at(key, codec, record[key])
            elif name not in optional:
                raise PlainError("missing", key)
        try:
            return kind(**arguments)
        except ValueError as error:
            raise PlainError(str(error)) from None

    def plain(value: object) -> object:
        return {key: codec.plain(getattr(value, name)) for key, (name, codec) in written.items()}

    return Codec(plain, typed)


def _has_names(kind: object) -> bool:
    return isinstance(kind, type) and (is_dataclass(kind) or (issubclass(kind, tuple) and hasattr(kind, "_fields")))


def _fields_of(kind: type) -> tuple[tuple[str, ...], tuple[str, ...], tuple[str, ...]]:
    """Return the names of all fields, of the secret ones, and of those with a default."""
    if not is_dataclass(kind):
        names: tuple[str, ...] = kind._fields  # type: ignore[attr-defined]  # a named tuple has them
        return names, (), tuple(kind._field_defaults)  # type: ignore[attr-defined]  # as above
    declared = fields(kind)
    return (
        tuple(field.name for field in declared),
        tuple(field.name for field in declared if field.metadata.get(SECRET)),
        tuple(field.name for field in declared if not (field.default is MISSING and field.default_factory is MISSING)),
    )


def _at(name: str, codec: Codec, value: object) -> Any:  # the result type depends on the codec
    try:
        return codec.typed(value)
    except PlainError as error:
        raise error.within(name) from None


def _of[Kind](kind: type[Kind], value: object) -> Kind:
    """Return the value if it has exactly this type; a boolean is no integer here."""
    if type(value) is not kind:
        raise PlainError(f"expected {_TYPE_NAMES[kind]}, found {shown(value)}")
    return value


_TYPE_NAMES: dict[type, str] = {
    bool: "true or false",
    int: "an integer",
    str: "a string",
    bytes: "binary data",
    list: "a list",
    dict: "an object",
}


def shown(value: object) -> str:
    """Describe an invalid value for an error: a scalar as truncated JSON, and anything else by its type."""
    if value is None or isinstance(value, str | int | float):
        return json.dumps(value)[:SHOWN_SIZE_MAX]
    return _TYPE_NAMES.get(type(value), type(value).__name__)


def _printable(name: object) -> str:
    return repr(str(name)[:SHOWN_SIZE_MAX])[1:-1]


def _scalar(kind: type) -> Codec:
    return Codec(lambda value: value, lambda value: _of(kind, value))


def _plain_integer(value: int) -> object:
    if NATIVE_MIN <= value <= NATIVE_MAX:
        return value
    return value.to_bytes(value.bit_length() // 8 + 1, "big", signed=True)


def _typed_integer(value: object) -> int:
    if type(value) is bytes and len(value) <= INTEGER_SIZE_MAX:
        return int.from_bytes(value, "big", signed=True)
    return _of(int, value)


def _wired(read: Callable[[bytes], Any]) -> Callable[[object], Any]:  # what `core.protocol.wire` returns
    def typed(value: object) -> object:
        try:
            return read(_of(bytes, value))
        except PeerFault as fault:
            raise PlainError(str(fault)) from None

    return typed


_GIVEN: dict[Any, Codec] = {  # keyed by types and by unions
    bool: _scalar(bool),
    str: _scalar(str),
    bytes: _scalar(bytes),
    int: Codec(_plain_integer, _typed_integer),
    Message: Codec(wire.encode, _wired(wire.decode)),
    Delta: Codec(wire.encode_delta, _wired(wire.decode_delta)),
}
