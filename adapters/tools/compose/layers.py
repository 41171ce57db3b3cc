"""Finds the data that `weave compose-up` would delete together with a container. It performs no I/O."""

import shlex
from collections.abc import Collection, Iterator

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.origin import invocation_of, is_placed
from adapters.tools.compose.project import Project
from adapters.tools.compose.risks import Risk
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Contents
from core.compose.writable_layer import places_with_data
from core.defaults import REPLICATED_LABEL


def lost_layers(
    project: Project, contents: Contents, removed: Collection[str], recreated: Collection[str], situation: Situation
) -> Iterator[Risk]:
    """Yield a risk for each container that would lose data, given the removed containers and recreated services."""
    replaced = [*recreated, *_reconfigured(project, contents, situation)]
    for container in situation.containers:
        if container.name in removed or project.service_of(container) in replaced:
            sizes = situation.layer_files(container)
            if places := places_with_data(sizes):
                yield _risk(project, container, places, sum(sizes.values()))


def _reconfigured(project: Project, contents: Contents, situation: Situation) -> list[str]:
    """Return the services that Compose recreates because the host's file changes them, and their sidecars."""
    changed = []
    for name in contents.applied.here:
        override = contents.services.get(name, {})
        is_replicated = REPLICATED_LABEL in override.get("labels", {})
        for container in project.containers_of(name, situation.containers):
            gains_override = bool(override) and not is_placed(invocation_of(container))
            if gains_override or container.has_flag(REPLICATED_LABEL) != is_replicated:
                changed.append(name)
    return [name for name in contents.applied.here if any(it in changed for it in (name, *project.owners(name)))]


def _risk(project: Project, container: DockerContainer, places: list[str], size_bytes: int) -> Risk:
    name, service = container.name, project.service_of(container)
    # The container has chosen these names.
    printable = [place if place.isprintable() else ascii(place) for place in places]
    text = (
        f"{name} has written {size_bytes / 1e6:,.1f} MB outside its volumes, which would be deleted with the "
        f"container: {', '.join(printable)}"
    )
    copy = shlex.join(("docker", "cp", "--archive", f"{name}:{printable[0]}", "DIRECTORY"))
    # Unlike `docker rm`, Compose passes the anonymous volumes on.
    recreate = f"docker compose up --no-start --no-deps --force-recreate {service}"
    discard = recreate if service in project.services else f"docker stop {name} && docker rm {name}"
    advice = (
        f'To keep those files, stop {name}, copy each path as with "{copy}", and mount the copy at that path in the '
        f'Compose file. "docker diff {name}" lists all files.',
        f'Then, or if the files are not needed, delete them with "{discard}", and repeat this command.',
    )
    return Risk(text, advice, has_safe_remedy=True)
