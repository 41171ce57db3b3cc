"""Lists what a scenario can contain, for `weave sim --help-scenarios`. The text comes from the docstrings."""

import ast
import inspect
import textwrap
from collections.abc import Iterable, Iterator
from itertools import pairwise

from sim.action import field_types
from sim.actions import ACTIONS
from sim.scenario import PARTS, HostSpec, Scenario

WIDTH = 100
SCENARIO = "The fields of `Scenario`. Those without a default are required."
HOSTS = "The fields of `HostSpec`. Refer to other hosts by nickname or by index."
EXPECTATIONS = (
    "`Expectation(at_ms, hosts, part, shows, never=False)` requires each of the hosts to have a line in that part that "
    "matches `shows` as a whole. `...` matches any text, and an empty pattern requires that there is no line. "
    "`never=True` inverts the result, and warns if the pattern matches only the start of a line. At or after "
    "`until_ms`, an expectation is checked once the hosts have converged. These are the parts:"
)
STEPS = (
    "Import the steps from `sim.actions`, whose docstrings describe the fields. `host` and each `Host` take a nickname "
    'or an index, as in `Split(("home",))`. Other arguments without a type or default are strings. Files write a '
    "step's name in lower case with hyphens, as in `add-name`. They also accept the former names in "
    "`sim.action.FORMER_NAMES`, by which reports count the steps."
)

Entry = tuple[str, str]
"""A name or a signature, and its meaning."""


def scenario_help() -> str:
    """Return the settings of scenarios and hosts, the expectations and the steps."""
    return "\n\n".join(
        (
            _section("Scenario settings", SCENARIO, _settings(Scenario)),
            _section("Host settings", HOSTS, _settings(HostSpec)),
            _section("Expectations", EXPECTATIONS, PARTS.items()),
            _section("Steps", STEPS, map(_step, ACTIONS.values())),
        )
    )


def _section(title: str, introduction: str, entries: Iterable[Entry]) -> str:
    lines = [f"{title}:", _fill(introduction, indent=2), ""]
    for name, meaning in entries:
        lines += [f"  {name}", _fill(meaning, indent=6)]
    return "\n".join(lines)


def _fill(text: str, *, indent: int) -> str:
    lines = textwrap.fill(" ".join(text.split()), WIDTH - indent, break_on_hyphens=False)
    return textwrap.indent(lines, " " * indent)


def _settings(record: type) -> Iterator[Entry]:
    """Yield the fields of a dataclass that have docstrings, which only its source retains."""
    (definition,) = ast.parse(inspect.getsource(record)).body
    assert isinstance(definition, ast.ClassDef), "it is a class"
    parameters = inspect.signature(record).parameters
    for statements in pairwise(definition.body):
        match statements:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(docstring))):
                default = parameters[name].default
                yield name if default is inspect.Parameter.empty else f"{name}={default!r}", docstring


def _step(step: type) -> Entry:
    summary = (step.__doc__ or "").partition("\n\n")[0]
    return f"{step.__name__}({', '.join(_arguments(step))})", summary


def _arguments(step: type) -> Iterator[str]:
    """Yield the arguments of a step, each with its type unless its default or `STEPS` gives that."""
    for name, parameter in inspect.signature(step).parameters.items():
        hint, default = field_types(step)[name], parameter.default
        is_required = default is inspect.Parameter.empty
        if name == "host" or (hint is str and is_required):
            yield name
        elif is_required:
            yield f"{name}: {_type_name(hint)}"
        elif type(default) is hint or isinstance(default, bool):
            yield f"{name}={default!r}"
        else:
            yield f"{name}: {_type_name(hint)} = {default!r}"


def _type_name(hint: object) -> str:
    name = hint.__name__ if type(hint) is type else str(hint)
    return name.replace("sim.action.HostIndex", "Host")
