"""Reads and writes scenario files: JSON descriptions of a simulation run (`sim.scenario`).

Files may be edited by hand or come from other versions, so every field is validated, and an error names the field.
`core.formats.serialization` checks the types, and this module the values.

    {"format": 1, "title": "…", "seed": "17", "universe": "10.32.0.0/24", "ring": "consensus", "hosts": […],
     "walls": [[0, 2]], "steps": [{"at_ms": 10, "do": "cut", "source": 0, "target": 1}, …], "until_ms": 60000,
     "expect": [{"at_ms": 60000, "hosts": [1], "part": "pending", "shows": "web 10.32.0.0/24: … unreachable"}]}
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import asdict, replace
from typing import Any, TypeVar, cast, get_args

from core.formats.parse_errors import parse_error_text
from core.formats.serialization import PlainError, codec_of, shown
from core.ipam.address_range import universe_of
from sim.action import HostIndex, action_name, field_types
from sim.actions import ACTIONS, Relaunch, SetNetworkRange, Upgrade
from sim.scenario import ALLOWANCES, PARTS, RINGS, HostSpec, Scenario, Step
from sim.world.names import NEXT, TODAY

FORMAT = 1
HOSTS_MAX = 4096
STEPS_MAX = 1_000_000
PURGE_MIN_MS = 1_000
T = TypeVar("T")


class ScenarioError(Exception):
    """A text is not a valid scenario. The message names the field and the reason."""


def dump(scenario: Scenario) -> str:
    """Serialize a scenario as JSON, with one step per line."""
    record = asdict(replace(scenario, steps=()))
    del record["steps"]
    head = json.dumps({"format": FORMAT, **record}, indent=1, ensure_ascii=False)
    lines = ",\n".join(f"  {json.dumps(_step_record(step), ensure_ascii=False)}" for step in scenario.steps)
    return f'{head[:-2]},\n "steps": [\n{lines}\n ]\n}}\n'


def load(text: str) -> Scenario:
    """Parse and validate a scenario. Raises: ScenarioError."""
    try:
        record = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ScenarioError(f"not JSON: {parse_error_text(error)}") from error
    if not isinstance(record, dict):
        raise ScenarioError("not a scenario: expected an object with 'format', 'hosts' and 'steps'")
    number = record.pop("format", None)
    if number != FORMAT:
        raise ScenarioError(f"field 'format': this version reads format {FORMAT}, found {number!r}: record it again")
    values = record.get("steps", [])
    if not isinstance(values, list):
        raise ScenarioError(f"field 'steps': expected a list, found {shown(values)}")
    scenario = replace(
        _read(Scenario, {**record, "steps": []}),
        steps=tuple(_read_step(value, f"steps[{index}]") for index, value in enumerate(values)),
    )
    check(scenario)
    return scenario


def check(scenario: Scenario) -> None:
    """Validate the values of a well-typed scenario. Raises: ScenarioError."""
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
        raise ScenarioError(f"field 'until_ms': expected a non-negative integer, found {scenario.until_ms}")
    if scenario.purge_ms < PURGE_MIN_MS:
        raise ScenarioError(f"field 'purge_ms': expected at least {PURGE_MIN_MS}, found {scenario.purge_ms}")
    last_ms = 0
    for index, step in enumerate(scenario.steps):
        if step.at_ms < last_ms:
            problem = f"{step.at_ms} is earlier than the previous time, {last_ms}"
            raise ScenarioError(f"field 'steps[{index}].at_ms': {problem}")
        last_ms = step.at_ms
    last_ms = 0
    for index, expectation in enumerate(scenario.expect):
        if expectation.part not in PARTS:
            known = ", ".join(PARTS)
            raise ScenarioError(f"field 'expect[{index}].part': expected one of {known}, found {expectation.part!r}")
        if expectation.at_ms < last_ms:
            problem = f"{expectation.at_ms} is earlier than the previous time, {last_ms}"
            raise ScenarioError(f"field 'expect[{index}].at_ms': {problem}")
        last_ms = expectation.at_ms
    for path, host in _host_numbers(scenario):
        if not 0 <= host < count:
            raise ScenarioError(f"field '{path}': expected a host from 0 to {count - 1}, found {host}")


def _check_settings(scenario: Scenario) -> None:
    """Validate the IPAM options and software versions of the scenario, its hosts and its steps."""
    launches: list[tuple[str, HostSpec | Relaunch]] = [(f"hosts[{n}].", host) for n, host in enumerate(scenario.hosts)]
    for index, step in enumerate(scenario.steps):
        if isinstance(step.action, Relaunch):
            launches.append((f"steps[{index}].", step.action))
    rings = [("ring", scenario.ring), *((f"{path}ring", launch.ring) for path, launch in launches)]
    for path, ring in rings:
        if ring not in RINGS and (ring or path == "ring"):
            raise ScenarioError(f"field '{path}': expected one of {', '.join(RINGS)}, found {ring!r}")
    releases = [(f"hosts[{index}].release", host.release) for index, host in enumerate(scenario.hosts)]
    releases += [
        (f"steps[{index}].release", step.action.release)
        for index, step in enumerate(scenario.steps)
        if isinstance(step.action, Upgrade)
    ]
    for path, release in releases:
        if release not in (TODAY, NEXT):
            raise ScenarioError(f"field '{path}': expected '{NEXT}' or '' for this version, found {release!r}")
    universes = [("universe", scenario.universe), *((f"{path}universe", launch.universe) for path, launch in launches)]
    universes += [
        (f"steps[{index}].network_range", step.action.network_range)
        for index, step in enumerate(scenario.steps)
        if isinstance(step.action, SetNetworkRange)
    ]
    for path, text in universes:
        if text in ("", "none") and path.endswith(".universe"):
            continue
        try:
            universe_of(text)
        except ValueError as error:
            raise ScenarioError(f"field '{path}': {error}") from error


def _host_numbers(scenario: Scenario) -> Iterator[tuple[str, int]]:
    """Yield the path and the value of every host index in a scenario."""
    yield from _numbers_in(scenario, "")
    for index, spec in enumerate(scenario.hosts):
        yield from _numbers_in(spec, f"hosts[{index}].")
    for index, step in enumerate(scenario.steps):
        yield from _numbers_in(step.action, f"steps[{index}].")
    for index, expectation in enumerate(scenario.expect):
        yield from _numbers_in(expectation, f"expect[{index}].")


def _numbers_in(record: Any, path: str) -> Iterator[tuple[str, int]]:
    for name, hint in field_types(type(record)).items():
        value = getattr(record, name)
        if hint is HostIndex:
            yield f"{path}{name}", value
        elif HostIndex in get_args(hint):
            yield from ((f"{path}{name}[{index}]", number) for index, number in enumerate(value))
        elif name in ("walls", "firewalls", "tcp_only"):
            yield from ((f"{path}{name}[{index}]", number) for index, pair in enumerate(value) for number in pair)


def _step_record(step: Step) -> dict[str, object]:
    """Return a step as one flat object, in which `do` names the action."""
    return {"at_ms": step.at_ms, "do": action_name(step.action), **asdict(step.action)}


def _read(kind: type[T], value: object, path: str = "") -> T:
    """Convert parsed JSON to a type. `path` is the path of the value in the file. Raises: ScenarioError."""
    try:
        result: T = codec_of(cast(type, kind)).typed(value)
    except PlainError as error:
        raise ScenarioError(f"field '{error.within(path).place if path else error.place}': {error.rule}") from error
    return result


def _read_step(value: object, path: str) -> Step:
    if not isinstance(value, dict):
        raise ScenarioError(f"field '{path}': expected an object, found {shown(value)}")
    arguments = dict(value)
    at_ms, name = _read(int, arguments.pop("at_ms", None), f"{path}.at_ms"), arguments.pop("do", None)
    if at_ms < 0:
        raise ScenarioError(f"field '{path}.at_ms': expected a non-negative integer, found {at_ms}")
    kind = ACTIONS.get(name) if isinstance(name, str) else None
    if kind is None:
        raise ScenarioError(f"field '{path}.do': expected one of {', '.join(sorted(ACTIONS))}, found {shown(name)}")
    return Step(at_ms, _read(kind, arguments, path))
