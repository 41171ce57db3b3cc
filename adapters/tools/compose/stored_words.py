"""Adapts the placement in `weave.yaml` to a Compose file that has changed since. It performs no I/O."""

import shlex

from adapters.shared.command_line import Failure
from adapters.tools.compose import data, identity
from adapters.tools.compose.placement import EXAMPLE, services_in, without
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation


def stored_words(project: Project, situation: Situation) -> tuple[list[str], list[str]]:
    """Return the stored arguments without the services that have left the file, and a note on those.

    Raises: Failure if there are none, or if such a service may have been renamed.
    """
    words = identity.with_nicknames(situation.stored.placement)
    if not words:
        raise Failure(_without_placement(project, situation))
    earlier = (*services_in(*words), *(situation.applied.placement if situation.applied else ()))
    gone = [name for name in earlier if name not in project.services and not project.is_partial]
    # After `down`, nothing shows whether a service had data, but its successor would have some too.
    is_succeeded = situation.applied is not None and any(
        name not in earlier and data.data_of(project, name, situation) for name in project.services
    )
    if with_data := listed(name for name in gone if is_succeeded or _has_data(project, name, situation)):
        raise Failure(
            f"the Compose file no longer has {with_data}, and a renamed service could start on a host without its "
            f"data: repeat this command with the placement as arguments, which was: {shlex.join(words)}"
        )
    note = f"the Compose file no longer has {listed(gone)}; 'docker compose up -d --remove-orphans' removes containers"
    return without(words, gone), [note] if gone else []


def _without_placement(project: Project, situation: Situation) -> str:
    if situation.applied is None:
        hosts = listed(host.name for host in situation.hosts)
        return f"{project.name} has no stored placement: name its hosts, {EXAMPLE}; the hosts are {hosts}"
    services: dict[str, list[str]] = {situation.me: []}
    for name in project.services:
        for host in situation.applied.placement.get(name, ()):
            services.setdefault(identity.nickname_of(host), []).append(name)
    words = (f"{host}={','.join(names)}" for host, names in sorted(services.items()))
    return (
        f"{project.name} has no stored placement in this directory: restore weave.yaml, or repeat the placement that "
        f"this host has last applied: weave compose-up {shlex.join(words)}"
    )


def _has_data(project: Project, service: str, situation: Situation) -> bool:
    is_reported = any(replica.has_data for replica in situation.replicas.get(service, ()))
    return is_reported or bool(data.data_of(project, service, situation))
