"""What a run is about, and how it ended, in sentences: every promise kept, or which one was broken, and how."""

from __future__ import annotations

import re
from dataclasses import dataclass

from sim.action import Action, action_name
from sim.checks import invariants as checks
from sim.report.describe import Describer
from sim.report.run_log import RunLog
from sim.scenario import Scenario, Step

PHRASES_MAX = 6
"""Kinds of action that a sentence tells of; the rest are counted."""
NUMBERS = ("no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")
SENTENCE_SIZE_MAX = 400
"""Characters of what went wrong; evidence can be long."""


@dataclass(frozen=True, slots=True)
class ResultText:
    """The end of a run."""

    is_kept: bool
    """Nothing went wrong."""
    short: str
    """A few words: `I2 broken`, `all is well`."""
    headline: str
    """What came of it, and when."""
    sentence: str
    """What went wrong; empty if nothing did."""
    promise: str
    """The promise that was broken, in the words of `sim.checks.invariants`; empty if none was."""


def result_text_of(log: RunLog) -> ResultText:
    """Return how a run ended."""
    violation = log.report.violation
    at = f"at {log.end_us / 1_000_000:.3f} s"
    if not violation:
        took = f"{(log.end_us - log.faults_end_us) / 1_000_000:.1f} s"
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
    """Return what an invariant promises, as `sim.checks.invariants` words it; empty if it is not listed."""
    found = re.search(rf"^{number}  (.*(?:\n {{4}}.*)*)", checks.__doc__ or "", re.MULTILINE)
    return " ".join(found[1].split()).removesuffix(".") if found else ""


def summary(scenario: Scenario, span_ms: int) -> str:
    """Say in a sentence what a scenario is about: who is there, and what happens."""
    count = len(scenario.hosts)
    walled = ", not fully connected" if scenario.walls else ""
    hosts = f"{number_word(count).capitalize()} host{'' if count == 1 else 's'}{walled}"
    if not scenario.steps:
        return f"{hosts}; no actions for {span_ms / 1000:g} s."
    tallies: dict[type[Action], list[Action]] = {}
    for step in scenario.steps:
        tallies.setdefault(type(step.action), []).append(step.action)
    phrases = [_phrase(kind, _weight(found)) for kind, found in list(tallies.items())[:PHRASES_MAX]]
    rest = sum(len(found) for found in list(tallies.values())[PHRASES_MAX:])
    if rest:
        phrases.append(f"{number_word(rest)} other action{'s follow' if rest > 1 else ' follows'}")
    said = ", ".join(phrases[:-1]) + (" and " if len(phrases) > 1 else "") + phrases[-1]
    return f"{hosts}; {_span(scenario.steps)}{said}."


def number_word(number: int) -> str:
    """Write small numbers as words."""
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
    return f"within {span_ms} ms " if span_ms < 1000 else f"within {span_ms / 1000:.3g} s "


def _weight(found: list[Action]) -> int:
    """Count what actions of one kind do: taking three addresses is three things."""
    return sum(len(getattr(action, "idents", ("",))) for action in found)


def _phrase(kind: type[Action], count: int) -> str:
    once, often = kind.phrases
    if not once:
        return f"{action_name(kind)} {number_word(count)} time{'s' if count > 1 else ''}"
    return once if count == 1 else often.format(number_word(count))
