"""Finds out that a run of `weave compose-up` has changed nothing on this host, or that it would change nothing."""

from collections.abc import Sequence

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose import last_start
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.start import KEEPS_IMAGE, up_to_date
from adapters.tools.compose.steps import (
    AwaitServices,
    CheckFiles,
    PrepareGateway,
    RecordVersion,
    StartServices,
    WriteFiles,
)
from adapters.tools.compose.workspace import Workspace

IDEMPOTENT = (CheckFiles, PrepareGateway, WriteFiles, StartServices, RecordVersion, AwaitServices)
"""Every plan may have these steps. Each of the others may change something."""
Containers = Sequence[DockerContainer]


def after_run(project: Project, before: Containers, after: Containers) -> list[str]:
    """Return the line for a run that has changed no file, unless it has changed a container."""
    old, new = _runs(project, before), _runs(project, after)
    if old.keys() != new.keys():
        return []
    started = [service for (service, ident), started_at in new.items() if started_at != old[service, ident]]
    return [_line(project, started, "ran")] if all(map(project.is_job, started)) else []


def before_run(workspace: Workspace, plan: Plan, situation: Situation) -> list[str]:
    """Return the line for a plan that is known to change nothing. Raises: Failure."""
    project, files, start = workspace.project, workspace.files, plan.start
    if plan.risks or not all(isinstance(step, IDEMPOTENT) for step in plan.steps):
        return []
    if not files.is_saved(files.overrides(project.name, plan.contents)):
        return []
    if start is not None and last_start.is_current(workspace, start.needs, situation):
        return [_line(project)]
    if not files.is_recorded(project.name):
        return []
    if start is None:
        return [_line(project)]
    services = {name: project.services[name] for name in start.needs}
    # Only `up` knows whether a sidecar's settings have changed, or whether a registry has a newer image.
    if any(project.owners(name) or it.pull_policy not in KEEPS_IMAGE for name, it in services.items()):
        return []
    expected = [name for name, it in services.items() if it.scale or project.containers_of(name, situation.containers)]
    current = up_to_date(workspace.compose, workspace.daemon, [*files.own, *start.overrides], project, expected)
    return [_line(project, list(filter(project.is_job, current)), "would run")] if current == expected else []


def _runs(project: Project, containers: Containers) -> dict[tuple[str, str], str]:
    """Return when each container was last started, by its service and ID."""
    return {(service, it.id): it.started_at for it in containers if (service := project.service_of(it))}


def _line(project: Project, jobs: Sequence[str] = (), verb: str = "") -> str:
    """Compose starts a completed job again at each `up`."""
    suffix = f", except that {listed(jobs)} {verb} again" if jobs else ""
    return f"{project.name} is unchanged on this host{suffix}."
