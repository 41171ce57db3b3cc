"""Ties the targets of an export on a named network to their Compose projects.

Several projects can share a network, and each may have a `web`. A target therefore stays with the project that had its
name when it was set, and a later project gets none of the connections. A name that nothing has yet is tied to nothing.
"""

from core.dns.zone import Zone
from core.facts.types import ServiceRecord
from core.ordered_set import OrderedSet
from core.services.target import key_on_network, target_of

NO_PROJECT = ""
"""The project of an import, and of a container that Compose has not created."""


def project_of(service: ServiceRecord, target: str) -> str | None:
    """Return the project to which a target is tied; None if it is tied to nothing."""
    ties = (text.partition(" ") for text in service.projects)
    return next((project for tied, _, project in ties if tied == target), None)


def ties(projects: dict[str, str | None]) -> tuple[str, ...]:
    """Return `ServiceRecord.projects` for these projects of targets."""
    return tuple(f"{target} {project}" for target, project in projects.items() if project is not None)


def current_project(zone: Zone, network: str, target: str) -> str | None:
    """Return the project that has a target's name now; None if nothing has it. Raises: ValueError, for several."""
    host = target_of(target).host
    answers = zone.answers(key_on_network(host, network))
    if answers is None or not (answers.hosts or answers.reserved_by):
        return None
    projects = sorted(OrderedSet(filter(None, (*answers.reserved_by, *(item.project for item in answers.hosts)))))
    if len(projects) > 1:
        raise ValueError(
            f"the projects {' and '.join(projects)} each have {host} on the network {network}; use the name of a "
            "container, or an alias that only one project has"
        )
    return projects[0] if projects else NO_PROJECT
