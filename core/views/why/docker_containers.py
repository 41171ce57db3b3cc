"""Explains what Docker reports about an attached container: whether it is ready, and what follows from that."""

from __future__ import annotations

from collections.abc import Iterator

from core.containers.description import READY
from core.containers.index import all_containers, state_of
from core.views.why.evidence import Evidence, Step


def docker_steps(evidence: Evidence, holder: str) -> Iterator[Step]:
    """Yield the steps for the container that is attached under an identity; none if Docker does not run it."""
    for _, _, record in all_containers(evidence.past.context.facts):
        if holder not in record.holders:
            continue
        state = state_of(record)
        effect = "" if state == READY else ", so shared DNS names and services omit it while another container is ready"
        yield Step(f"Docker's container {record.name} is {state}{effect}", record.at_ms)
