"""Defines the data types for the result of a diagnostic check, and for a problem that a component reports.

A component returns its problems from a method `problems`. `core.views.problem_list` merges them into the one list that
`weave status`, `weave ls`, `weave doctor`, the web UI and the metrics show. The field names are those of
`weave doctor --json`, so they are stable.
"""

from dataclasses import dataclass, field

from core.health.problems import Problem

OK, INFO, WARNING, ERROR = "ok", "info", "look", "wrong"
"""The verdicts: healthy, healthy with a suggestion, a warning, and a current or imminent failure."""
LEVELS = {WARNING: "warning", ERROR: "error"}
"""The level of a problem, by its verdict."""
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
    """A value of `Problem`, or empty. It is coarser than `kind`, and part of the stable JSON."""
    kind: str = field(default="", kw_only=True)
    """A value of `Problem` if the agent has reported the finding; by default the code."""
    subject: str = field(default="", kw_only=True)
    """The host, container, service or other object that it is about; empty for this host."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "kind", self.kind or self.code)


@dataclass(frozen=True, slots=True)
class ReportedProblem(Finding):
    """A problem of a running agent. Local users can read it, so it contains no secret and no label value."""

    peer: str = ""
    """The other host that it is about, if that has a name."""
    host_to_ping: str = ""
    """A host that is either down or behind a firewall; a ping shows which."""

    @property
    def text(self) -> str:
        """The message and the advice as one line."""
        separator = " " if self.result.endswith((".", ":")) else "; "
        return separator.join(filter(None, (self.result, self.advice)))


def alarm(kind: Problem, message: str, advice: str = "", *, subject: str = "") -> ReportedProblem:
    """Return a problem that needs the operator: it counts in `weave_alarms`, and makes `weave doctor` fail."""
    return ReportedProblem(ERROR, "agent", message, advice, code=Problem.ALARM, kind=kind, subject=subject)


def warning(kind: Problem, check: str, message: str, advice: str = "", *, subject: str = "") -> ReportedProblem:
    """Return a problem that may be intended or transient. `check` is its heading in `weave doctor`."""
    return ReportedProblem(WARNING, check, message, advice, kind=kind, subject=subject)
