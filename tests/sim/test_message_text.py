"""Tests that no logic depends on message text: a simulation behaves the same if all human-readable text is reworded."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from core.attach.status import AttachmentStatus
from core.effects import EmitLog, Hangup, Refusal
from core.events import DialFailed, LinkDown, PathDown, PersistFailed, ProtocolViolated
from core.facts.causes import Reason
from core.facts.types import AttachmentRecord, RingClaim, _parse_again
from core.ipam.allocation.pending_allocations import AllocationFailed, Delay
from core.ipam.status import IpamStatus
from core.kernel.objects import Refused, RetryLater
from core.protocol.messages import NameTaken, SpaceRefused
from core.services.health_checks import CheckResult
from sim import run_seed
from sim.run import Report

pytestmark = pytest.mark.nightly("large or long simulations")
MESSAGES: dict[type[Any], tuple[str, ...]] = {
    RetryLater: ("why",),
    AttachmentRecord: ("why",),
    AttachmentStatus: ("waits_for",),
    CheckResult: ("why",),
    Delay: ("why",),
    DialFailed: ("reason",),
    AllocationFailed: ("why",),
    Hangup: ("reason",),
    IpamStatus: ("state",),
    LinkDown: ("reason",),
    ProtocolViolated: ("reason",),
    NameTaken: ("why",),
    EmitLog: ("text",),
    PathDown: ("why",),
    PersistFailed: ("reason",),
    Refusal: ("why",),
    Refused: ("why", "hint"),
    RingClaim: ("why",),
    SpaceRefused: ("why",),
}
"""Every type that carries human-readable text between components, and the fields that hold the text."""
WORD = re.compile(r"(?<![\w:.-])[a-z]{2,}(?![\w:.-])")


def reworded(text: str) -> str:
    """Replace each word with another of the same length. Hostnames, addresses and already replaced words are kept."""
    return WORD.sub(lambda match: match[0].upper()[::-1], text)


@pytest.fixture
def clean_cache() -> Iterator[None]:
    """Clear the parse cache, so that facts with the original text and facts with reworded text never mix."""
    _parse_again.cache_clear()
    yield
    _parse_again.cache_clear()


def reword_all(patch: pytest.MonkeyPatch) -> None:
    _parse_again.cache_clear()
    for kind, names in MESSAGES.items():
        original_init = kind.__init__

        def reworded_init(
            self: Any, *args: Any, _init: Any = original_init, _names: tuple[str, ...] = names, **kwargs: Any
        ) -> None:
            _init(self, *args, **kwargs)
            for name in _names:
                object.__setattr__(self, name, reworded(getattr(self, name)))

        patch.setattr(kind, "__init__", reworded_init)
    patch.setattr(Reason, "__str__", lambda self: reworded(self.stored))


def outcome_of(report: Report) -> tuple[object, ...]:
    """Return the outcome of a run, without the text of its messages."""
    return (
        report.scenario,
        report.events,
        report.answers,
        report.virtual_ms,
        report.violation,
        report.marks,
        report.actions,
        report.outcomes,
    )


@pytest.mark.usefixtures("clean_cache")
@pytest.mark.parametrize(("profile", "seed"), [("all", 3), ("takeover", 2), ("rings", 1)])
def test_rewording_all_messages_does_not_change_the_outcome_of_a_run(profile: str, seed: int) -> None:
    before = outcome_of(run_seed(seed, profile=profile))
    with pytest.MonkeyPatch.context() as patch:
        reword_all(patch)
        assert reworded("no free address in 10.32.0.0/12") == "ON EERF SSERDDA NI 10.32.0.0/12"
        assert Refusal("it is full").why == "TI SI LLUF"
        after = outcome_of(run_seed(seed, profile=profile))
    assert after == before
