"""One-sentence summaries of a simulation scenario and of its result, including any violated invariant."""

import re
from dataclasses import dataclass

from sim.action import Action, step_name
from sim.checks import invariants as checks
from sim.report.describe import Describer
from sim.report.run_log import RunLog
from sim.scenario import Scenario, Step

PHRASES_MAX = 6
"""Number of kinds of action that a summary names. The rest are only counted."""
NUMBERS = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")
SENTENCE_SIZE_MAX = 400
"""Maximum characters of a violation, whose details can be long."""


@dataclass(frozen=True, slots=True)
class ResultText:
    """The result of a run, as text."""

    is_kept: bool
    """Whether all invariants held."""
    short: str
    """A label, such as `I2 violated` or `passed`."""
    headline: str
    """The result and its time."""
    sentence: str
    """The details of the violation; empty if the run passed."""
    promise: str
    """The definition of the violated invariant, from `sim.checks.invariants`; empty if there is none."""


def result_text_of(log: RunLog) -> ResultText:
    """Describe the result of a run."""
    violation = log.report.violation
    at = f"at {log.end_us / 1_000_000:.3f} s"
    if not violation:
        recovery_ms = log.report.recovery_ms
        took = f"{(log.report.converged_ms if recovery_ms is None else recovery_ms) / 1000:.1f} s"
        return ResultText(True, "passed", f"All invariants hold; converged in {took}", "", "")
    text = Describer(log.report.scenario).plain(violation)
    if text.startswith("crash:"):
        return ResultText(False, "agent crashed", f"The simulated agent failed {at}", _last_line(text), "")
    number, _, sentence = text.partition(": ")
    if not re.fullmatch(r"I\d+", number):
        return ResultText(False, "broken", f"A check failed {at}", _shortened(text), "")
    return ResultText(
        False,
        f"{number} violated",
        f"Invariant {number} was violated {at}",
        _shortened(sentence),
        invariant_description(number),
    )


def invariant_description(number: str) -> str:
    """Return the definition of an invariant from the docstring of `sim.checks.invariants`; empty if it is unknown."""
    entry = re.search(rf"^{number} +(?=[A-Z])(.*(?:\n {{4}}.*)*)", checks.__doc__ or "", re.MULTILINE)
    return " ".join(entry[1].split()).removesuffix(".") if entry else ""


def summary(scenario: Scenario, span_ms: int) -> str:
    """Summarize the hosts and the steps of a scenario in one sentence."""
    count = len(scenario.hosts)
    walled = ", not fully connected" if scenario.walls else ""
    hosts = f"{number_word(count).capitalize()} host{'' if count == 1 else 's'}{walled}"
    if not scenario.steps:
        return f"{hosts}; no actions for {span_ms / 1000:g} s."
    tallies: dict[type[Action], list[Action]] = {}
    for step in scenario.steps:
        tallies.setdefault(type(step.action), []).append(step.action)
    phrases = [_phrase(kind, _weight(actions)) for kind, actions in list(tallies.items())[:PHRASES_MAX]]
    rest = sum(len(actions) for actions in list(tallies.values())[PHRASES_MAX:])
    if rest:
        phrases.append(f"{number_word(rest)} other action{'s follow' if rest > 1 else ' follows'}")
    listing = ", ".join(phrases[:-1]) + (" and " if len(phrases) > 1 else "") + phrases[-1]
    return f"{hosts}; {_span(scenario.steps)}{listing}."


def number_word(number: int) -> str:
    """Spell out small numbers."""
    return NUMBERS[number] if number < len(NUMBERS) else f"{number:,}"


def _last_line(text: str) -> str:
    return _shortened(text.strip().rpartition("\n")[2])


def _shortened(text: str) -> str:
    text = " ".join(text.split())
    return text if len(text) <= SENTENCE_SIZE_MAX else text[: SENTENCE_SIZE_MAX - 1] + "…"


def _span(steps: tuple[Step, ...]) -> str:
    span_ms = steps[-1].at_ms - steps[0].at_ms
    if not span_ms:
        return ""
    return (
        f"within {span_ms} ms "
        if span_ms < 1000
        else f"within {span_ms / 1000:{'.3g' if span_ms < 100_000 else '.0f'}} s "
    )


def _weight(actions: list[Action]) -> int:
    """Count actions of one kind. An action that allocates three addresses counts as three."""
    return sum(len(getattr(action, "idents", ("",))) for action in actions)


def _phrase(kind: type[Action], count: int) -> str:
    once, often = kind.phrases
    if not once:
        return f"{step_name(kind)} {number_word(count)} time{'s' if count > 1 else ''}"
    return once if count == 1 else often.format(number_word(count))
