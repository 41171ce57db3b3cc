"""Reports the containers that their hosts have refused to start, or have stopped (`core.compose.start_guard`)."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from core.facts.index import FactIndex
from core.facts.types import RefusalRecord
from core.health.diagnostic import warning
from core.health.problems import Problem
from core.types import PeerName
from core.views.container_findings import nickname
from core.views.projects.replicas import ServiceReplica
from core.views.projects.types import Cause, ProjectProblem
from core.wording.refused_starts import refusal_advice, refusal_reason


class Refusals:
    """The refusals of all hosts."""

    def __init__(self, facts: FactIndex) -> None:
        self._facts = facts
        self._by_name: dict[tuple[PeerName, str], RefusalRecord] = {
            (peer, record.name): record for peer, _, record in facts.all(RefusalRecord) if record.verdict
        }

    def of(self, replica: ServiceReplica) -> RefusalRecord | None:
        """Return why a replica does not run. After a downgrade, its host leaves the record as it was."""
        return None if replica.is_running else self._by_name.get((replica.peer, replica.name))

    def problems(self, replicas: Iterable[ServiceReplica], check: str) -> Iterator[ProjectProblem]:
        """Yield one problem for each refused replica."""
        for replica in replicas:
            if cause := self.cause(replica):
                result = f"in the Compose project {replica.project}, {cause.text}"
                problem = warning(Problem.SERVICE_REFUSED, check, result, cause.advice, subject=replica.project)
                yield ProjectProblem(replace(problem, peer=replica.peer), (replica.service,))

    def cause(self, replica: ServiceReplica) -> Cause | None:
        """Return the cause of a service's failure that a refusal is."""
        if (refusal := self.of(replica)) is None:
            return None
        host = nickname(self._facts, replica.peer)
        text = f"{replica.name} may not run on {host}: {refusal_reason(refusal)}"
        restated_by = tuple((kind, replica.peer, "") for kind in (Problem.SERVICE_REFUSED, Problem.SERVICE_STOPPED))
        return Cause(text, f"on {host}, {refusal_advice(refusal)}", (replica.service,), restated_by)
