"""Remembers the inputs and the result of the last `docker compose up`, so that it is not repeated for nothing.

Every check of `weave compose-up` still runs. Only `up` is left out, if Compose has accepted the same resolved project
before, and its containers still run as it has left them. The file is a cache: without it, `up` runs. It is private,
because its digest covers the project's secrets.
"""

import hashlib
import json
from collections.abc import Collection, Sequence

from adapters.shared.atomic_file import atomic_write
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.host_directory import last_start_file, locked
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.start import KEEPS_IMAGE
from adapters.tools.compose.survey import read_project
from adapters.tools.compose.workspace import Workspace


def is_current(workspace: Workspace, services: Collection[str], situation: Situation) -> bool:
    """Return whether `up` has started these services from the present files, and would now do and report nothing."""
    project = workspace.project
    has_orphans = any(project.service_of(it) not in ("", *project.services) for it in situation.containers)
    if has_orphans or not all(_is_settled(project, name, situation) for name in services):
        return False
    try:
        remembered = last_start_file(project.name).read_bytes()
    except FileNotFoundError, PermissionError:
        # Another user has run the command last.
        return False
    return remembered == _digest(workspace, services, situation.containers)


def remember(workspace: Workspace, services: Collection[str], containers: Sequence[DockerContainer]) -> None:
    """Record a run that has started these services. Raises: Failure, OSError."""
    project = workspace.project
    # The files may have been edited while this run waited, and `up` has read them again.
    if read_project(workspace.compose, workspace.files.own).config == project.config:
        with locked(workspace.daemon.address):
            atomic_write(last_start_file(project.name), _digest(workspace, services, containers))


def _is_settled(project: Project, name: str, situation: Situation) -> bool:
    """`up` starts a job again, and waits for a dependency that is not healthy."""
    service, own = project.services[name], project.containers_of(name, situation.containers)
    if service.pull_policy not in KEEPS_IMAGE or len(own) != service.scale:
        return False
    image = situation.images.get(name)
    return all(
        it.state.status == "running" and it.state.health in ("", "healthy") and image and it.image == image.id
        for it in own
    )


def _digest(workspace: Workspace, services: Collection[str], containers: Sequence[DockerContainer]) -> bytes:
    project = workspace.project
    own = (container for container in containers if project.service_of(container))
    inputs = (
        workspace.compose.version,
        project.config,
        workspace.files.main_text,
        list(workspace.files.snapshot(project.name).values()),
        sorted(services),
        sorted((it.id, it.state.status, sorted(end.network_id for end in it.networks.values())) for it in own),
    )
    return hashlib.sha256(json.dumps(inputs).encode()).hexdigest().encode()
