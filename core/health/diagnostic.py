"""Defines the data types for the result of one diagnostic check (`weave doctor`), for both text and JSON output."""

from __future__ import annotations

from dataclasses import dataclass, field

OK, INFO, WARNING, ERROR = "ok", "info", "look", "wrong"
"""The verdicts: healthy, healthy with a suggestion, a warning, and a current or imminent failure."""
PEER_NAME = "peer name"
"""The check that finds another host with this host's name. The command completes its advice."""


@dataclass(frozen=True, slots=True)
class Finding:
    """What one check has found."""

    verdict: str
    """`ok`, `info`, `look` or `wrong`."""
    what: str
    """What was checked."""
    result: str
    """What was found, with numbers."""
    advice: str = ""
    """What to do; empty if nothing is."""
    code: str = field(default="", kw_only=True)
    """A value of `core.health.problems.Problem` if the agent has reported the finding; otherwise empty."""


@dataclass(frozen=True, slots=True)
class ReportedProblem(Finding):
    """A finding of a running agent."""

    peer: str = ""
    """The other host that it is about, if that has a name."""
    host_to_ping: str = ""
    """A host that is either down or behind a firewall; a ping shows which."""
