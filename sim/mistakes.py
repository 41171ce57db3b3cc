"""Finds the mistakes in a valid scenario that would let it pass without testing what it says.

A run skips a step that does not apply at its time. That is right for a step whose host happens to be down, but not for
one that can never apply, such as the detach of a mistyped container. `sim.run.play` calls `check_intent` after
`sim.scenario_file` has checked types and values. Files and shrunk scenarios may have such steps (`Scenario.may_skip`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import fields

from core.types import address_of, cidr_of
from sim import actions
from sim.action import Action, HostIndex
from sim.faults.links import LinkAction
from sim.scenario import REACHES, Expectation, Scenario, has_wildcard
from sim.scenario_file import ScenarioError
from sim.world.tunnels import TRANSPORTS

CREATORS = (
    *(actions.Attach, actions.StartPluginContainer, actions.SetContainerState, actions.LeaveStaleObjects),
    *(actions.AllocateAddresses, actions.AllocateInSubnet, actions.ClaimAddress),
)
"""The steps that introduce the name of a container or of another holder of addresses."""
PARSERS: dict[tuple[type[Action], str], Callable[[str], object]] = {
    (actions.Attach, "address"): cidr_of,
    (actions.Move, "address"): cidr_of,
    (actions.Expose, "address"): cidr_of,
    (actions.AllocateInSubnet, "subnet"): cidr_of,
    (actions.ClaimAddress, "address"): address_of,
    (actions.ConnectForeignMachine, "address"): address_of,
}
"""The fields that hold an address."""
ALLOWANCES_NEEDED = {actions.Reinstall: "two-rings", actions.IgnoreFsync: "lying-fsync"}


def check_intent(scenario: Scenario) -> None:
    """Check that each step can apply, and that each expectation can fail. Raises: ScenarioError."""
    nicknames = tuple(host.nickname for host in scenario.hosts)
    for index, nickname in enumerate(nicknames):
        if nickname in nicknames[:index]:
            raise ScenarioError(f"field 'hosts[{index}].nickname': expected a unique name, found {nickname!r} twice")
    containers: dict[HostIndex | None, dict[str, None]] = {}
    for index, step in enumerate(scenario.steps):
        known = containers.setdefault(step.action.place, {})
        if isinstance(step.action, CREATORS):
            known.update(dict.fromkeys(name for _, name in _containers_in(step.action)))
        if step.at_ms >= scenario.until_ms:
            problem = f"expected a time before until_ms, {scenario.until_ms}, found {step.at_ms}"
            raise ScenarioError(f"field 'steps[{index}].at_ms': {problem}")
        for field, problem in _step_mistakes(scenario, step.action, known):
            raise ScenarioError(f"field 'steps[{index}]{field}' ({type(step.action).__name__}): {problem}")
    for index, expectation in enumerate(scenario.expect):
        for field, problem in _expectation_mistakes(expectation, containers):
            raise ScenarioError(f"field 'expect[{index}].{field}': {problem}")


def _step_mistakes(scenario: Scenario, action: Action, known: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the field and the problem of each mistake. `known` are the containers of the action's host so far."""
    for field, name in _containers_in(action):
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


def _expectation_mistakes(
    expectation: Expectation, containers: dict[HostIndex | None, dict[str, None]]
) -> Iterator[tuple[str, str]]:
    if not expectation.hosts:
        yield "hosts", "expected at least one host"
    if expectation.part != "reaches" or not expectation.shows:
        return
    source, arrow, target = expectation.shows.partition(REACHES)
    if not arrow and (expectation.shows.strip(".…") or not has_wildcard(expectation.shows)):
        yield "shows", f"expected 'CONTAINER{REACHES}CONTAINER', found {expectation.shows!r}"
    everywhere = [name for names in containers.values() for name in names]
    ends = [(source, list(containers.get(host, ()))) for host in expectation.hosts] + [(target, everywhere)]
    for name, known in ends if arrow else ():
        if name not in known and not has_wildcard(name):
            yield "shows", f"expected one of the containers {_listed(known)}, found {name!r}"


def _containers_in(action: Action) -> Iterator[tuple[str, str]]:
    """Yield each field that names a container or another holder of addresses, with that name."""
    for field in fields(action):
        value = getattr(action, field.name)
        if field.name in ("container", "ident", "idents") and value:
            yield from ((field.name, name) for name in (value if isinstance(value, tuple) else (value,)))


def _listed(names: Collection[str]) -> str:
    return ", ".join(names) or "there is none"
