"""Finds the mistakes in a valid scenario that would let it pass without testing what it says.

A run skips a step that does not apply at its time. That is right for a step whose host happens to be down, but not for
one that can never apply, such as the detach of a mistyped container. `sim.run.play` calls `check_intent` after
`sim.scenario_file` has checked types and values. Files and shrunk scenarios may have such steps (`Scenario.may_skip`).
An expectation that can never match is only a warning in those, because earlier versions have accepted it.
"""

import warnings
from collections.abc import Callable, Collection, Iterator
from dataclasses import fields

from core.types import address_of, cidr_of
from sim import actions
from sim.action import Action, ActionCategory, HostIndex
from sim.expected.groups import group_of
from sim.faults.links import LinkAction
from sim.line_forms import can_match, forms_of
from sim.scenario import PARTS, REACHES, WILDCARD, Expectation, Scenario, has_wildcard
from sim.scenario_file import ScenarioError
from sim.world.tunnels import TRANSPORTS

CREATORS = (
    *(actions.Attach, actions.StartPluginContainer, actions.SetContainerState, actions.LeaveStaleObjects),
    *(actions.AllocateAddresses, actions.AllocateInSubnet, actions.ClaimAddress),
)
"""The steps that introduce the name of a container or of another holder of addresses."""
PARSERS: dict[tuple[type[Action], str], Callable[[str], object]] = {
    (actions.Attach, "address"): lambda text: cidr_of(text.removeprefix("net:")),
    (actions.Move, "address"): cidr_of,
    (actions.Expose, "address"): cidr_of,
    (actions.AllocateInSubnet, "subnet"): cidr_of,
    (actions.ClaimAddress, "address"): address_of,
    (actions.ReserveAddress, "address"): address_of,
    (actions.ConnectForeignMachine, "address"): address_of,
    (actions.ForgetAddress, "address"): address_of,
}
"""The fields that hold an address."""
ALLOWANCES_NEEDED: dict[type[Action], str] = {actions.Reinstall: "two-rings", actions.IgnoreFsync: "lying-fsync"}
PLAIN_REQUESTS = (
    *(actions.Attach, actions.Detach, actions.ExitContainer, actions.LabelContainer),
    *(actions.AllocateAddresses, actions.AllocateInSubnet, actions.ClaimAddress, actions.ReleaseAddresses),
    *(actions.ApplyPolicy, actions.RemovePolicy, actions.ApplyPolicyYaml, actions.RemoveNamedPolicy),
    *(actions.ConnectTo, actions.ReplaceTargets, actions.ForgetTarget, actions.ForgetAddress, actions.RemovePeers),
)
"""The requests that create no holder of addresses and no DNS name, except for the containers that they name."""

Containers = dict[HostIndex | None, dict[str, None]]
"""The names of containers and other holders of addresses, by host."""


class ScenarioWarning(UserWarning):
    """A scenario has an expectation that tests nothing, or less than it seems to."""


def check_intent(scenario: Scenario, *, has_generated_steps: bool) -> None:
    """Check that each step can apply, and that each expectation can match. Raises: ScenarioError."""
    if not scenario.may_skip:
        _check_steps(scenario)
    for mistake in expectation_mistakes(scenario, has_generated_steps=has_generated_steps):
        if not scenario.may_skip:
            raise ScenarioError(mistake)
        # The warning points at the caller of `play`.
        warnings.warn(mistake, ScenarioWarning, stacklevel=4)


def expectation_mistakes(scenario: Scenario, *, has_generated_steps: bool = False) -> Iterator[str]:
    """Describe each expectation whose result does not depend on the run."""
    containers: Containers = {}
    for step in scenario.steps:
        _add_containers(containers, step.action)
    nicknames = [host.nickname for host in scenario.hosts]
    names = dict.fromkeys(name for known in containers.values() for name in known)
    are_names_known = not has_generated_steps and all(_derives_no_names(step.action) for step in scenario.steps)
    forms = forms_of(nicknames, names if are_names_known else None)
    for index, expectation in enumerate(scenario.expect):
        part, pattern, field = expectation.part, expectation.shows, f"field 'expect[{index}].shows'"
        if not expectation.hosts:
            yield f"field 'expect[{index}].hosts': expected at least one host"
        elif not pattern or WILDCARD.fullmatch(pattern):
            continue
        elif part == "reaches" and (problem := next(_reaches_mistakes(expectation, containers), "")):
            yield f"{field}: {problem}"
        elif part in forms and not can_match(pattern, (forms[part], expectation.port_suffix)):
            yield (
                f"{field}: {pattern!r} can never match a whole line of {part!r} ({PARTS[part]}); "
                "check the spelling of names, and write '...' for the rest of the line"
            )


def missing_targets(scenario: Scenario) -> list[str]:
    """Return advice for a failed run if some hosts could never find each other, because they have no targets.

    This is no mistake in itself: a scenario may launch separate networks on purpose.
    """
    pairs = [(index, int(target)) for index, host in enumerate(scenario.hosts) for target in host.targets]
    connects = (step.action for step in scenario.steps if isinstance(step.action, actions.ConnectTo | actions.Join))
    pairs += [(action.host, action.target) for action in connects]
    diallers = {dialler for dialler, _ in pairs}
    passive = [host.nickname for index, host in enumerate(scenario.hosts) if index not in diallers]
    if scenario.cluster or not passive or len(group_of(0, pairs)) == len(scenario.hosts):
        return []
    return [
        f"{_listed(passive)} {'have' if passive[1:] else 'has'} no targets, so the hosts form separate networks "
        "(set 'targets' to the hosts that each one dials)"
    ]


def _check_steps(scenario: Scenario) -> None:
    nicknames = tuple(host.nickname for host in scenario.hosts)
    for index, nickname in enumerate(nicknames):
        if nickname in nicknames[:index]:
            raise ScenarioError(f"field 'hosts[{index}].nickname': expected a unique name, found {nickname!r} twice")
    containers: Containers = {}
    for index, step in enumerate(scenario.steps):
        _add_containers(containers, step.action)
        if step.at_ms >= scenario.until_ms:
            problem = f"expected a time before until_ms, {scenario.until_ms}, found {step.at_ms}"
            raise ScenarioError(f"field 'steps[{index}].at_ms': {problem}")
        for field, problem in _step_mistakes(scenario, step.action, containers[step.action.place]):
            raise ScenarioError(f"field 'steps[{index}]{field}' ({type(step.action).__name__}): {problem}")


def _step_mistakes(scenario: Scenario, action: Action, known: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the field and the problem of each mistake. `known` are the containers of the action's host so far."""
    for field, name in containers_in(action):
        if name not in known:
            yield f".{field}", f"expected a name from an earlier step on that host ({_listed(known)}), found {name!r}"
    for (kind, field), parse in PARSERS.items():
        if isinstance(action, kind) and (text := getattr(action, field)):
            try:
                parse(text)
            except ValueError as error:
                yield f".{field}", str(error)
    if isinstance(action, actions.Block | actions.Unblock) and action.transport not in TRANSPORTS:
        yield ".transport", f"expected one of {_listed(TRANSPORTS)}, found {action.transport!r}"
    if isinstance(action, LinkAction) and action.source == action.target:
        yield ".target", f"expected a host other than the source, found {scenario.hosts[action.target].nickname} twice"
    if isinstance(action, actions.Split) and not 0 < len(dict.fromkeys(action.side)) < len(scenario.hosts):
        yield ".side", f"expected some but not all of {_listed([host.nickname for host in scenario.hosts])}"
    allowance = ALLOWANCES_NEEDED.get(type(action))
    if allowance is not None and allowance not in scenario.allow and getattr(action, "is_lying", True):
        yield "", f"this is outside the fault model: add {allowance!r} to the scenario's 'allow'"


def _reaches_mistakes(expectation: Expectation, containers: Containers) -> Iterator[str]:
    source, arrow, target = expectation.shows.removesuffix(expectation.port_suffix).partition(REACHES)
    if not arrow and (expectation.shows.strip(".…") or not has_wildcard(expectation.shows)):
        yield f"expected 'CONTAINER{REACHES}CONTAINER', found {expectation.shows!r}"
    everywhere = [name for names in containers.values() for name in names]
    ends = [(source, list(containers.get(host, ()))) for host in expectation.hosts] + [(target, everywhere)]
    for name, known in ends if arrow else ():
        if name not in known and not has_wildcard(name):
            yield f"expected one of the containers {_listed(known)}, found {name!r}"
    if source == target and everywhere.count(source) == 1:
        yield f"expected two different containers, found {source!r} twice"


def _derives_no_names(action: Action) -> bool:
    """Return whether the fields of an action have all names that it introduces. A script's own action may not."""
    is_built_in = type(action) in actions.ACTIONS.values()
    return is_built_in and (action.tone is not ActionCategory.USE or isinstance(action, PLAIN_REQUESTS))


def _add_containers(containers: Containers, action: Action) -> None:
    known = containers.setdefault(action.place, {})
    if isinstance(action, CREATORS):
        known.update(dict.fromkeys(name for _, name in containers_in(action)))


def containers_in(action: Action) -> Iterator[tuple[str, str]]:
    """Yield each field that names a container or another holder of addresses, with that name."""
    for field in fields(action):
        value = getattr(action, field.name)
        if field.name in ("container", "ident", "idents") and value:
            yield from ((field.name, name) for name in (value if isinstance(value, tuple) else (value,)))


def _listed(names: Collection[str]) -> str:
    return ", ".join(names) or "there is none"
