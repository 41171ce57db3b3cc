"""Finds DNS names that resolve to containers of more than one Docker Compose project, for `weave doctor`."""

from __future__ import annotations

from core.defaults import COMPOSE_PROJECT
from core.facts.causes import Cause, reason_of
from core.facts.index import FactIndex
from core.ordered_set import OrderedSet
from core.policy.workloads import workload_of
from core.views.status import Status

PROJECT = f"{COMPOSE_PROJECT}="


def shared_names(status: Status, facts: FactIndex) -> dict[str, list[str]]:
    """Return the projects of each such name. Names that were added manually are shared on purpose. O(names)."""
    projects: dict[str, OrderedSet[str]] = {}
    for entry in status.names:
        if not entry.is_present or reason_of(entry.why).cause is not Cause.ATTACH:
            continue
        workload = workload_of(facts, entry.peer, entry.container)
        for label in () if workload is None else workload.labels:
            if label.startswith(PROJECT):
                projects.setdefault(entry.name.lower(), OrderedSet()).add(label.removeprefix(PROJECT))
    return {name: sorted(owners) for name, owners in projects.items() if len(owners) > 1}
