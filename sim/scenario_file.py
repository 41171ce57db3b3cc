"""Reads and writes scenario files, which are JSON.

Files of other versions, or edited by hand, are checked field by field; an error names the field.

    {"format": 1, "title": "…", "seed": "17", "universe": "10.32.0.0/24", "ring": "consensus", "hosts": [{"name": …}],
     "walls": [[0, 2]], "steps": [{"at_ms": 10, "do": "cut", "source": 0, "target": 1}, …], "until_ms": 60000,
     "expect": [{"at_ms": 60000, "hosts": [1], "part": "pending", "shows": "web 10.32.0.0/24: … unreachable"}]}
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import MISSING, fields
from types import UnionType
from typing import Any, Union, get_args, get_origin

from core.ipam.universe import universe_of
from sim.action import HostIndex, action_name, field_types
from sim.actions import ACTIONS, Relaunch, Upgrade
from sim.scenario import ALLOWANCES, PARTS, RINGS, HostSpec, Scenario, Step
from sim.world.names import NEXT, TODAY

FORMAT = 1
HOSTS_MAX = 4096
STEPS_MAX = 1_000_000


class ScenarioError(Exception):
    """A text that is not a scenario; says what is wrong, and where."""


def dump(scenario: Scenario) -> str:
    """Write a scenario as JSON, a step a line."""
    record = _plain(scenario)
    steps = record.pop("steps")
    head = json.dumps({"format": FORMAT, **record}, indent=1, ensure_ascii=False)
    lines = ",\n".join(f"  {json.dumps(step, ensure_ascii=False)}" for step in steps)
    return f'{head[:-2]},\n "steps": [\n{lines}\n ]\n}}\n'


def load(text: str) -> Scenario:
    """Read a scenario. Raises: ScenarioError."""
    try:
        record = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ScenarioError(f"not JSON: {error}") from error
    if not isinstance(record, dict):
        raise ScenarioError("not a scenario: expected an object with 'format', 'hosts' and 'steps'")
    number = record.pop("format", None)
    if number != FORMAT:
        raise ScenarioError(f"field 'format': this version reads format {FORMAT}, found {number!r}: record it anew")
    scenario = _read(Scenario, record, "")
    assert isinstance(scenario, Scenario)
    check(scenario)
    return scenario


def check(scenario: Scenario) -> None:
    """Check what the types do not say. Raises: ScenarioError."""
    count = len(scenario.hosts)
    if not 1 <= count <= HOSTS_MAX:
        raise ScenarioError(f"field 'hosts': expected 1 to {HOSTS_MAX} hosts, found {count}")
    _check_settings(scenario)
    for name in scenario.allow:
        if name not in ALLOWANCES:
            raise ScenarioError(f"field 'allow': expected some of {', '.join(ALLOWANCES)}, found {name!r}")
    if len(scenario.steps) > STEPS_MAX:
        raise ScenarioError(f"field 'steps': at most {STEPS_MAX}, found {len(scenario.steps)}")
    if scenario.until_ms < 0:
        raise ScenarioError(f"field 'until_ms': expected a number from 0 on, found {scenario.until_ms}")
    last_ms = 0
    for index, step in enumerate(scenario.steps):
        if step.at_ms < last_ms:
            raise ScenarioError(f"field 'steps[{index}].at_ms': {step.at_ms} comes after {last_ms}")
        last_ms = step.at_ms
    last_ms = 0
    for index, expectation in enumerate(scenario.expect):
        if expectation.part not in PARTS:
            known = ", ".join(PARTS)
            raise ScenarioError(f"field 'expect[{index}].part': expected one of {known}, found {expectation.part!r}")
        if expectation.at_ms < last_ms:
            raise ScenarioError(f"field 'expect[{index}].at_ms': {expectation.at_ms} comes after {last_ms}")
        last_ms = expectation.at_ms
    for place, host in _host_numbers(scenario):
        if not 0 <= host < count:
            raise ScenarioError(f"field '{place}': expected a host from 0 to {count - 1}, found {host}")


def _check_settings(scenario: Scenario) -> None:
    """Check ranges and how they are divided, of the scenario, of hosts, and of hosts that are launched anew."""
    told: list[tuple[str, HostSpec | Relaunch]] = [(f"hosts[{n}].", host) for n, host in enumerate(scenario.hosts)]
    for index, step in enumerate(scenario.steps):
        if isinstance(step.action, Relaunch):
            told.append((f"steps[{index}].", step.action))
    rings = [("ring", scenario.ring), *((f"{place}ring", one.ring) for place, one in told)]
    for place, ring in rings:
        if ring not in RINGS and (ring or place == "ring"):
            raise ScenarioError(f"field '{place}': expected one of {', '.join(RINGS)}, found {ring!r}")
    releases = [(f"hosts[{index}].release", host.release) for index, host in enumerate(scenario.hosts)]
    releases += [
        (f"steps[{index}].release", step.action.release)
        for index, step in enumerate(scenario.steps)
        if isinstance(step.action, Upgrade)
    ]
    for place, release in releases:
        if release not in (TODAY, NEXT):
            raise ScenarioError(f"field '{place}': expected '{NEXT}' or nothing for today's, found {release!r}")
    universes = [("universe", scenario.universe), *((f"{place}universe", one.universe) for place, one in told)]
    for place, text in universes:
        if text in ("", "none") and place != "universe":
            continue
        try:
            universe_of(text)
        except ValueError as error:
            raise ScenarioError(f"field '{place}': {error}") from error


def _host_numbers(scenario: Scenario) -> Iterator[tuple[str, int]]:
    """Yield every number that must be that of a host, and where it stands."""
    yield from _numbers_in(scenario, "")
    for index, spec in enumerate(scenario.hosts):
        yield from _numbers_in(spec, f"hosts[{index}].")
    for index, step in enumerate(scenario.steps):
        yield from _numbers_in(step.action, f"steps[{index}].")
    for index, expectation in enumerate(scenario.expect):
        yield from _numbers_in(expectation, f"expect[{index}].")


def _numbers_in(record: Any, place: str) -> Iterator[tuple[str, int]]:
    for name, hint in field_types(type(record)).items():
        value = getattr(record, name)
        if hint is HostIndex:
            yield f"{place}{name}", value
        elif HostIndex in get_args(hint):
            yield from ((f"{place}{name}[{index}]", number) for index, number in enumerate(value))
        elif name in ("walls", "firewalls", "tcp_only"):
            yield from ((f"{place}{name}[{index}]", number) for index, pair in enumerate(value) for number in pair)


def _plain(value: Any) -> Any:
    """Return what JSON can hold. Any in and out: JSON has no better type."""
    if isinstance(value, Step):
        return {"at_ms": value.at_ms, "do": action_name(value.action), **_plain(value.action)}
    if hasattr(value, "__dataclass_fields__"):
        return {field.name: _plain(getattr(value, field.name)) for field in fields(value)}
    return [_plain(item) for item in value] if isinstance(value, tuple) else value


def _read(hint: Any, value: Any, place: str) -> Any:
    """Read a value of the type `hint`; `place` names it in errors. Any: both may be anything."""
    kind = getattr(hint, "__supertype__", hint)
    if kind is Step:
        return _read_step(value, place)
    if hasattr(kind, "__dataclass_fields__"):
        return _read_record(kind, value, place)
    if get_origin(kind) is tuple:
        return _read_tuple(get_args(kind), value, place)
    assert get_origin(kind) not in (Union, UnionType), "only actions have alternatives"
    if not isinstance(value, kind) or (kind is int and isinstance(value, bool)):
        raise ScenarioError(f"field '{place}': expected {_NAMES[kind]}, found {json.dumps(value)[:60]}")
    return value


def _read_tuple(kinds: tuple[Any, ...], value: Any, place: str) -> tuple[Any, ...]:
    if not isinstance(value, list):
        raise ScenarioError(f"field '{place}': expected a list, found {json.dumps(value)[:60]}")
    if kinds[1:] != (Ellipsis,):
        if len(value) != len(kinds):
            raise ScenarioError(f"field '{place}': expected {len(kinds)} items, found {len(value)}")
        return tuple(
            _read(kind, item, f"{place}[{index}]") for index, (kind, item) in enumerate(zip(kinds, value, strict=True))
        )
    return tuple(_read(kinds[0], item, f"{place}[{index}]") for index, item in enumerate(value))


def _read_record(kind: type, value: Any, place: str) -> Any:
    if not isinstance(value, Mapping):
        raise ScenarioError(f"field '{place or 'scenario'}': expected an object, found {json.dumps(value)[:60]}")
    hints, prefix = field_types(kind), f"{place}." if place else ""
    for name in value:
        if name not in hints:
            raise ScenarioError(f"field '{prefix}{name}': unknown; expected one of {', '.join(hints)}")
    arguments = {}
    for field in fields(kind):
        if field.name in value:
            arguments[field.name] = _read(hints[field.name], value[field.name], prefix + field.name)
        elif field.default is MISSING:
            raise ScenarioError(f"field '{prefix}{field.name}': missing")
    return kind(**arguments)


def _read_step(value: Any, place: str) -> Step:
    if not isinstance(value, dict):
        raise ScenarioError(f"field '{place}': expected an object, found {json.dumps(value)[:60]}")
    rest = dict(value)
    at_ms, name = rest.pop("at_ms", None), rest.pop("do", None)
    if not isinstance(at_ms, int) or isinstance(at_ms, bool) or at_ms < 0:
        raise ScenarioError(f"field '{place}.at_ms': expected a number from 0 on, found {json.dumps(at_ms)}")
    kind = ACTIONS.get(name) if isinstance(name, str) else None
    if kind is None:
        raise ScenarioError(f"field '{place}.do': expected one of {', '.join(ACTIONS)}, found {json.dumps(name)[:60]}")
    return Step(at_ms, _read_record(kind, rest, place))


_NAMES = {int: "a number", str: "a text", bool: "true or false"}
