"""Compares how a project's containers were created with what `weave compose-up` would create. It performs no I/O.

The command reads only the default files and `.env`. A project that was started with `-f`, `--env-file`, `-p` or a shell
variable would be recreated without them: on another directory, or with the example password. The containers' labels
and mounts show that. Once the placement has created a container, any difference is the user's own edit, unless Compose
has read further files, as a stack manager has it do.
"""

import os
from collections.abc import Collection, Iterator
from pathlib import PurePath

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose import data
from adapters.tools.compose.data import Kind, Storage
from adapters.tools.compose.env_file import VARIABLE
from adapters.tools.compose.host_directory import HOST_DIRECTORY
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Invocation, OtherStart, Situation
from core.defaults import COMPOSE_PROJECT


def invocation_of(container: DockerContainer) -> Invocation:
    """Return the options that a container's labels record. Compose 1 writes relative paths."""
    labels = container.labels
    directory = labels.get(f"{COMPOSE_PROJECT}.working_dir", "")
    files, env_files = (
        tuple(str(PurePath(directory, name)) for name in labels.get(f"{COMPOSE_PROJECT}.{key}", "").split(",") if name)
        for key in ("config_files", "environment_file")
    )
    return Invocation(container.compose_project, directory, files, env_files)


def is_placed(invocation: Invocation) -> bool:
    """Return whether Compose has read this host's part of a placement."""
    return any(PurePath(name).parent == HOST_DIRECTORY for name in invocation.files)


def has_other_variables(invocation: Invocation) -> bool:
    """Return whether Compose has read another file of variables than the `.env` of its directory."""
    own = os.path.normpath(os.path.join(invocation.directory, ".env"))
    return any(os.path.normpath(name) != own for name in invocation.env_files)


def differing_services(project: Project, other: Project, services: Collection[str]) -> tuple[str, ...]:
    """Return those of some services that two configurations define differently, with their networks and volumes."""
    return tuple(name for name in services if _definition(project, name) != _definition(other, name))


def lost_options(project: Project, situation: Situation) -> Iterator[str]:
    """Yield a sentence for each earlier start whose options would be dropped."""
    for start in situation.other_starts:
        if start.invocation.project != project.name:
            yield (
                f"this directory runs as the project {start.invocation.project}, so the project {project.name} would "
                f"start {listed(start.services)} a second time: add COMPOSE_PROJECT_NAME={start.invocation.project} "
                "to .env"
            )
        else:
            yield _lost_files(start, situation)


def changed_mounts(project: Project, situation: Situation) -> Iterator[str]:
    """Yield a sentence for each mount with data whose source would change, although the user has not edited it."""
    for service, container in (*_unconverted(project, situation), *_with_other_variables(project, situation)):
        if project.services[service].volumes_from:
            # Its mounts are those of another service, which is checked itself.
            continue
        new = {storage.target: storage for storage in data.declared(project, service, situation)}
        for old in data.mounted(project, container, situation):
            if not _is_kept(old, new.get(old.target), project, service):
                yield (
                    f"{service} has its data at {old.target} in {old}, but would get "
                    f"{new.get(old.target, 'none or other storage')} there: if it was started with a variable of the "
                    "shell or of --env-file, set that in .env"
                )


def changed_variables(project: Project, situation: Situation) -> list[str]:
    """Return `NAME of SERVICE` for each variable whose value the conversion changes. The values may be secrets."""
    return [
        f"{name} of {service}"
        for service, container in _unconverted(project, situation)
        for name, value in project.services[service].environment.items()
        if name != VARIABLE and f"{name}={value}" not in container.env
    ]


def _unconverted(project: Project, situation: Situation) -> Iterator[tuple[str, DockerContainer]]:
    """Yield the containers that a first conversion finds, and those that other options have created since."""
    bypassing = [service for start in situation.other_starts for service in start.services]
    for container in situation.containers:
        service = project.service_of(container)
        is_first = situation.applied is None and not is_placed(invocation_of(container))
        if service in project.services and (is_first or service in bypassing):
            yield service, container


def _with_other_variables(project: Project, situation: Situation) -> Iterator[tuple[str, DockerContainer]]:
    """Those files may exist only in a stack manager's container, so the mounts are all that can be compared."""
    for container in situation.containers:
        service = project.service_of(container)
        if service in project.services and has_other_variables(invocation_of(container)):
            yield service, container


def _is_kept(old: Storage, new: Storage | None, project: Project, service: str) -> bool:
    if new is not None:
        return new.identity == old.identity
    mount = next((mount for mount in project.services[service].mounts if mount.destination == old.target), None)
    if mount is None:
        # The image that declares it may have been removed, or be built later.
        return old.kind is Kind.ANONYMOUS
    # It has only become read-only.
    return old.source in (mount.name, mount.source)


def _lost_files(start: OtherStart, situation: Situation) -> str:
    invocation, services = start.invocation, listed(start.services)
    if invocation.directory != situation.directories.project and not any(
        PurePath(name).is_relative_to(situation.directories.project) for name in invocation.files
    ):
        return f"{services} would change, because the project was started in {invocation.directory}: run this there"
    names = [_relative(name, situation.directories.project) for name in invocation.files]
    env_files = [_relative(name, situation.directories.project) for name in invocation.env_files]
    options = (*(f"-f {name}" for name in names), *(f"--env-file {name}" for name in env_files))
    unread = " and ".join(name for name in env_files if name != ".env")
    remedies = [f"copy the variables of {unread} into .env"] if unread else []
    if start.has_other_files:
        remedies.append(f"put this line into .env: {VARIABLE}={':'.join(names)}")
    return (
        f"{services} would change, because the project was started with '{' '.join(options)}', and this command "
        f"reads only the files that .env lists, or else the default ones: {', and '.join(remedies)}"
    )


def _relative(path: str, directory: str) -> str:
    return path.removeprefix(f"{directory}/")


def _definition(project: Project, name: str) -> object:
    if name not in project.services:
        return None
    service = project.services[name]
    networks = [project.config["networks"][key] for key in service.networks]
    volumes = [project.volumes.get(mount.name) for mount in service.mounts]
    return project.config["services"][name], networks, volumes
