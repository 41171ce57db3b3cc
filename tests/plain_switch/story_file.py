"""Converts stories to and from JSON, with one step on each line. Fields that have their default are left out."""

import dataclasses
import json
import types
import typing
from typing import Any

from tests.plain_switch import steps
from tests.plain_switch.steps import Step, Story

KINDS = {name: kind for name, kind in vars(steps).items() if isinstance(kind, type) and issubclass(kind, Step)}


def dumps(story: Story) -> str:
    fields = _encode(story)
    lines = ",\n".join(f"    {json.dumps(step)}" for step in fields.pop("steps"))
    head = "".join(f'  "{name}": {json.dumps(value)},\n' for name, value in fields.items())
    return f'{{\n{head}  "steps": [\n{lines}\n  ]\n}}\n'


def loads(text: str) -> Story:
    """Raises: ValueError."""
    try:
        return _decode(Story, json.loads(text))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"not a story: {error!r}") from error


def describe(step: Step) -> str:
    """Return a step's line in the file."""
    return json.dumps(_encode(step))


def _encode(value: Any) -> Any:
    if isinstance(value, tuple):
        return [_encode(item) for item in value]
    if not dataclasses.is_dataclass(value):
        return value
    encoded = {"step": type(value).__name__} if isinstance(value, Step) else {}
    for field in dataclasses.fields(value):
        if getattr(value, field.name) != field.default:
            encoded[field.name] = _encode(getattr(value, field.name))
    return encoded


def _decode(kind: Any, value: Any) -> Any:
    if value is None:
        return None
    if kind == Step:
        kind, value = KINDS[value["step"]], {name: item for name, item in value.items() if name != "step"}
    if isinstance(kind, types.UnionType):
        return _decode(typing.get_args(kind)[0], value)
    if typing.get_origin(kind) is tuple:
        return tuple(_decode(typing.get_args(kind)[0], item) for item in value)
    if dataclasses.is_dataclass(kind):
        hints = typing.get_type_hints(kind)
        return kind(**{name: _decode(hints[name], item) for name, item in value.items()})
    return kind(value)
