"""Describes different, concurrent writes to one policy, namespace or service, for warnings and lists."""

import shlex
from collections.abc import Callable
from dataclasses import dataclass

from core.facts.definitions import name_of, title_of
from core.facts.keys import POLICY_PREFIX
from core.facts.record_register import Definition, RecordRegister, value_of
from core.facts.types import PolicyRecord
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.services.command_text import command_of
from core.types import PeerName, utc_text
from core.wording.lists import abridged

NAMED_MAX = 3
"""The losing versions that a warning names."""


@dataclass(frozen=True, slots=True)
class Version:
    """One side of a conflict."""

    record: Definition
    host: str
    """The display name of the host on which it was written."""
    source: str
    """The document of a policy, or the command that defines or removes a service. Empty for a removed policy."""

    def __str__(self) -> str:
        what = "version" if value_of(self.record) else "removal"
        return f"the {what} from {self.host} ({utc_text(self.record.at_ms)} UTC)"


@dataclass(frozen=True, slots=True)
class Conflict:
    """The versions of one name, of which none was written with knowledge of another."""

    key: str
    winner: Version
    losers: tuple[Version, ...]
    """One for each value."""

    @property
    def is_policy(self) -> bool:
        """Whether it concerns a policy or a namespace, and not a service."""
        return self.key.startswith(POLICY_PREFIX)

    def problem(self) -> ReportedProblem:
        """Return its warning."""
        losers = abridged([str(loser) for loser in self.losers], NAMED_MAX, separator=" or ", rest=" or {} more")
        message = f"{title_of(self.key)} was changed concurrently: {self.winner} is in force, not {losers}"
        check = "policy" if self.is_policy else "service"
        return warning(Problem.WRITE_CONFLICT, check, message, self._advice(), subject=name_of(self.key))

    def _advice(self) -> str:
        if self.is_policy:
            name = shlex.quote(self.key.removeprefix(POLICY_PREFIX))
            return (
                "'weave policy ls' shows the versions; on any host, run 'weave policy apply FILE' with the one that "
                f"you want, or 'weave policy rm {name}'"
            )
        others = " or ".join(f"'{loser.source}'" for loser in self.losers[:NAMED_MAX])
        return f"on any host, run '{self.winner.source}' to keep it, or else {others}"


def conflict_of(key: str, register: RecordRegister[Definition], label: Callable[[str], str]) -> Conflict:
    """Describe a register that has losers. `label` returns the display name of a peer."""
    by_value: dict[str, Version] = {}
    for holder in register.heads:
        record, value = register.records[PeerName(holder)], register.writes[holder].value
        source = value if isinstance(record, PolicyRecord) else command_of(record, label)
        by_value.setdefault(value, Version(record, label(record.writer or holder), source))
    winner, *losers = by_value.values()
    return Conflict(key, winner, tuple(losers))
