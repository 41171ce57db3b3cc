"""Reads and writes scenario files: JSON descriptions of a simulation run (`sim.scenario`).

Files may be edited by hand or come from other versions, so every field is validated, and an error names the field.
`core.formats.serialization` checks the types, and this module the values.

    {"format": 1, "title": "…", "seed": "17", "universe": "10.32.0.0/24", "ring": "consensus", "hosts": […],
     "walls": [[0, 2]], "steps": [{"at_ms": 10, "do": "cut", "source": 0, "target": 1}, …], "until_ms": 60000,
     "expect": [{"at_ms": 60000, "hosts": [1], "part": "pending", "shows": "web 10.32.0.0/24: … unreachable"}]}
"""

import json
from collections.abc import Collection, Iterator, Sequence
from dataclasses import fields, is_dataclass, replace
from typing import Any, cast, get_args

from core.formats.parse_errors import parse_error_text
from core.formats.serialization import PlainError, codec_of, shown
from core.ipam.address_range import universe_of
from core.policy.strict_reader import PolicyError
from sim.action import Action, HostIndex, field_types, step_name
from sim.actions import ACTIONS, ApplyPolicyYaml, Relaunch, SetNetworkRange, Upgrade
from sim.scenario import ALLOWANCES, GAP, PARTS, RINGS, HostSpec, Scenario, Step
from sim.world.names import NEXT, TODAY

FORMAT = 1
HOSTS_MAX = 4096
STEPS_MAX = 1_000_000
PURGE_MIN_MS = 1_000
NICKNAMES_SHOWN = 16
_KINDS = {**ACTIONS, **{step_name(kind): kind for kind in ACTIONS.values()}}
"""The actions, by their former and their current names."""


class ScenarioError(Exception):
    """A file or a script has an invalid scenario. The message names the field and the reason."""


def dump(scenario: Scenario, *, omits_defaults: bool = False) -> str:
    """Serialize a scenario as JSON, with one step per line."""
    settings, steps = _settings_record(scenario), [_step_record(step) for step in scenario.steps]
    if omits_defaults:
        settings = _without_defaults(settings, scenario)
        settings["hosts"] = [_without_defaults(_plain(host), host) for host in scenario.hosts]
        steps = [_without_defaults(_step_record(step), step.action) for step in scenario.steps]
    head = json.dumps({"format": FORMAT, **settings}, indent=1, ensure_ascii=False)
    lines = ",\n".join(f"  {json.dumps(step, ensure_ascii=False)}" for step in steps)
    return f'{head[:-2]},\n "steps": [\n{lines}\n ]\n}}\n'


def load(text: str | bytes) -> Scenario:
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
    settings = _read_settings(record)
    nicknames = [host.nickname for host in settings.hosts]
    steps = tuple(_read_step(value, f"steps[{index}]", nicknames) for index, value in enumerate(values))
    scenario = replace(settings, steps=steps, may_skip=True)
    check(scenario)
    return scenario


def resolved(scenario: Scenario) -> Scenario:
    """Validate a scenario from a script like a file, and replace nicknames with indices. Raises: ScenarioError."""
    settings, steps = _read_settings(_settings_record(scenario)), []
    nicknames = [host.nickname for host in settings.hosts]
    if not isinstance(scenario.steps, Sequence):
        raise ScenarioError(f"field 'steps': expected a tuple, found {scenario.steps!r}")
    for index, step in enumerate(scenario.steps):
        path = f"steps[{index}]"
        if not isinstance(step, Step) or not isinstance(step.action, Action):
            raise ScenarioError(f"field '{path}': expected a step such as Step(1_000, Heal()), found {step!r}")
        if type(step.action) in _KINDS.values():
            steps.append(_read_step(_step_record(step), path, nicknames))
        else:
            # The script has defined this action, so its fields may have any type.
            steps.append(step)
    result = replace(settings, steps=tuple(steps), may_skip=scenario.may_skip)
    check(result)
    return result


def check(scenario: Scenario) -> None:
    """Validate the values of a well-typed scenario. Raises: ScenarioError."""
    count = len(scenario.hosts)
    if not 1 <= count <= HOSTS_MAX:
        raise ScenarioError(f"field 'hosts': expected 1 to {HOSTS_MAX} hosts, found {count}")
    _check_settings(scenario)
    _check_policies(scenario)
    for name in scenario.allow:
        if name not in ALLOWANCES:
            raise ScenarioError(f"field 'allow': expected some of {', '.join(ALLOWANCES)}, found {name!r}")
    if len(scenario.steps) > STEPS_MAX:
        raise ScenarioError(f"field 'steps': at most {STEPS_MAX}, found {len(scenario.steps)}")
    if scenario.until_ms < 0:
        raise ScenarioError(f"field 'until_ms': expected a non-negative integer, found {scenario.until_ms}")
    if scenario.purge_ms < PURGE_MIN_MS:
        raise ScenarioError(f"field 'purge_ms': expected at least {PURGE_MIN_MS}, found {scenario.purge_ms}")
    if scenario.check_every_ms <= 0:
        raise ScenarioError(f"field 'check_every_ms': expected a positive integer, found {scenario.check_every_ms}")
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
            nicknames = [spec.nickname for spec in scenario.hosts]
            raise ScenarioError(f"field '{path}': expected {_hosts_text(nicknames)}, found {host}")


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


def _check_policies(scenario: Scenario) -> None:
    for index, step in enumerate(scenario.steps):
        if isinstance(step.action, ApplyPolicyYaml):
            try:
                step.action.documents()
            except PolicyError as error:
                raise ScenarioError(f"field 'steps[{index}].text': {error}") from error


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
    return {"at_ms": _plain(step.at_ms), "do": step_name(step.action), **_plain(step.action)}


def _settings_record(scenario: Scenario) -> dict[str, object]:
    """Return everything that a file has of a scenario, except its steps."""
    # A run uses the seed only as text, so a script may pass a number.
    scenario = replace(scenario, seed=str(scenario.seed))
    names = (name for name in field_types(Scenario) if name not in ("steps", "may_skip"))
    return {name: _plain(getattr(scenario, name), field_types(Scenario)[name]) for name in names}


def _without_defaults(record: dict[str, object], original: Any) -> dict[str, object]:
    """Return the record of a dataclass without the fields that have their default. Any: any dataclass."""
    defaults = [field.name for field in fields(original) if getattr(original, field.name) == field.default]
    return {name: value for name, value in record.items() if name not in defaults}


def _plain(value: object, hint: object = None) -> Any:
    """Convert a value of any type as far as possible to what JSON has. Any: the result has not been validated.

    `hint` is the type of its field. Scripts may pass equivalent values, such as a set for a tuple, or 2e3 for 2000.
    """
    if is_dataclass(value) and not isinstance(value, type):
        hints = field_types(type(value))
        return {name: _plain(getattr(value, name), hints[name]) for name in hints}
    if isinstance(value, set | frozenset):
        # The order of a set of strings differs between processes.
        return sorted(map(_plain, value), key=repr)
    if isinstance(value, Collection) and not isinstance(value, str | bytes | dict):
        return [_plain(item) for item in value]
    if hint is bool and value in (0, 1):
        return bool(value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    return GAP if value is ... else value


def _read_settings(record: dict[str, Any]) -> Scenario:
    """Read a scenario without its steps. Any: parsed JSON."""
    hosts = record.get("hosts")
    nicknames = [host.get("nickname") for host in hosts if isinstance(host, dict)] if isinstance(hosts, list) else []
    return _read(Scenario, _with_indices({**record, "steps": []}, Scenario, "", nicknames))


def _with_indices(value: object, hint: Any, path: str, nicknames: Sequence[object]) -> object:
    """Replace the nicknames in parsed JSON where its type has a `HostIndex`. Any: a type annotation."""
    if hint is HostIndex and isinstance(value, str):
        if nicknames.count(value) != 1:
            raise ScenarioError(f"field '{path}': expected {_hosts_text(nicknames)}, found {value!r}")
        return nicknames.index(value)
    if isinstance(value, list) and get_args(hint):
        item = get_args(hint)[0]
        return [_with_indices(part, item, f"{path}[{index}]", nicknames) for index, part in enumerate(value)]
    if isinstance(value, dict) and isinstance(hint, type) and is_dataclass(hint):
        hints = field_types(hint)
        return {
            name: _with_indices(part, hints.get(name), f"{path}.{name}".removeprefix("."), nicknames)
            for name, part in value.items()
        }
    return value


def _hosts_text(nicknames: Sequence[object]) -> str:
    shown_names = ", ".join(map(str, nicknames[:NICKNAMES_SHOWN])) + (", …" if nicknames[NICKNAMES_SHOWN:] else "")
    return f"a host from 0 to {len(nicknames) - 1} or a nickname ({shown_names})"


def _read[T](kind: type[T], value: object, path: str = "") -> T:
    """Convert parsed JSON to a type. `path` is the path of the value in the file. Raises: ScenarioError."""
    try:
        result: T = codec_of(cast(type, kind)).typed(value)
    except PlainError as error:
        raise ScenarioError(f"field '{error.within(path).place if path else error.place}': {error.rule}") from error
    return result


def _read_step(value: object, path: str, nicknames: Sequence[object]) -> Step:
    if not isinstance(value, dict):
        raise ScenarioError(f"field '{path}': expected an object, found {shown(value)}")
    arguments = dict(value)
    at_ms, name = _read(int, arguments.pop("at_ms", None), f"{path}.at_ms"), arguments.pop("do", None)
    if at_ms < 0:
        raise ScenarioError(f"field '{path}.at_ms': expected a non-negative integer, found {at_ms}")
    kind = _KINDS.get(name) if isinstance(name, str) else None
    if kind is None:
        known = ", ".join(sorted(map(step_name, ACTIONS.values())))
        raise ScenarioError(f"field '{path}.do': expected one of {known}, found {shown(name)}")
    return Step(at_ms, _read(kind, _with_indices(arguments, kind, path, nicknames), path))
