"""The result of following a connection, or a part of its path, through the network policies."""

from dataclasses import dataclass
from enum import StrEnum


class Outcome(StrEnum):
    """The first words of a response. Of the outcomes along one path, the one that is listed last counts."""

    ALLOWED = "allowed"
    NOT_RESTRICTED = "not restricted"
    """No policy denies it, but only Docker knows whether an end outside the overlay has a route or a published port."""
    UNKNOWN = "unknown"
    """The result depends on an address or a network mode that the facts do not contain."""
    NO_ROUTE = "no route"
    """No policy denies it, but Docker has given the source no route to the destination."""
    NOT_EXPOSED = "not exposed"
    """The destination is a host that has its address only for services, and none of them has this port."""
    DROPPED = "dropped"
    """An export would keep the address of an outside client, which then could pass for a container."""
    DENIED = "denied"

    @property
    def severity(self) -> int:
        """Its position in this list."""
        return list(Outcome).index(self)


PASSING = (Outcome.ALLOWED, Outcome.NOT_RESTRICTED)


@dataclass(frozen=True, slots=True)
class Verdict:
    """An outcome, and the lines that explain it. The sum of two verdicts is that of both steps in turn."""

    outcome: Outcome = Outcome.ALLOWED
    lines: tuple[str, ...] = ()

    @classmethod
    def of(cls, decision: tuple[bool, list[str]]) -> Verdict:
        """Convert a result of `core.policy.explain`."""
        is_allowed, lines = decision
        return cls(Outcome.ALLOWED if is_allowed else Outcome.DENIED, tuple(lines))

    @property
    def is_denied(self) -> bool:
        """Whether a policy certainly drops the connection."""
        return self.outcome is Outcome.DENIED

    def __add__(self, later: Verdict) -> Verdict:
        outcome = max(self.outcome, later.outcome, key=lambda outcome: outcome.severity)
        return Verdict(outcome, (*self.lines, *later.lines))


def note(*lines: str) -> Verdict:
    """Return the verdict of a step that lets the connection pass."""
    return Verdict(lines=lines)
