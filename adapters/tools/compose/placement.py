"""Turns the arguments of `weave compose-up` into a placement, and refuses one that cannot work. It performs no I/O."""

import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence

from adapters.command.arguments import suggestion
from adapters.tools.compose.identity import with_nicknames
from adapters.tools.compose.override import Override
from adapters.tools.compose.project import Project, listed
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.stored import Placement
from core.compose.newest_placement import hosts_in

EXAMPLE = "as in 'weave compose-up host1=db,redis host2', where host2 runs the rest"
SECOND_NETWORK = (
    "move the services that are reached by name to a second network; see 'Spread a project with a fixed subnet' in "
    "docs/how-to/compose.md"
)


def services_in(*words: str) -> list[str]:
    """Return the services that the arguments name."""
    return [name for word in words for name in word.partition("=")[2].split(",") if name]


def without(words: Iterable[str], services: Collection[str]) -> list[str]:
    """Return the arguments without some services. A host that has none left does not get the rest."""
    return [
        "".join(word.partition("=")[:2]) + ",".join(name for name in services_in(word) if name not in services)
        for word in words
    ]


def place(services: Iterable[str], words: Sequence[str]) -> Placement:
    """Return the hosts of each service. Those without a list of services run all that no argument names."""
    rest = [word for word in words if "=" not in word]
    named = {name: [word for word in words if name in services_in(word)] for name in services}
    return {name: sorted(hosts_in(own or rest)) for name, own in named.items()}


def are_parted(placement: Placement, services: Iterable[str]) -> bool:
    """Return whether a host runs some of these services, but not all."""
    return len({tuple(placement[name]) for name in services}) > 1


def unknown_names(project: Project, words: Sequence[str], situation: Situation) -> Iterator[str]:
    """Yield the errors in typed arguments. The hosts of the stored placement are known while they are off."""
    known = [*(host.name for host in situation.hosts), *hosts_in(with_nicknames(situation.stored.placement))]
    for name in (name for name in hosts_in(words) if name not in known):
        if name in situation.renamed:
            yield f"the host '{name}' has been renamed to '{situation.renamed[name]}': use that name in the placement"
        else:
            yield f"there is no host '{name}'{suggestion(name, known)}; the hosts are {listed(known)}"
    for name in services_in(*words):
        if name not in project.services:
            hint = suggestion(name, project.services)
            yield f"{project.name} has no service '{name}'{hint}; its services are {listed(project.services)}"


def obstacles(project: Project, words: Sequence[str], override: Override, situation: Situation) -> Iterator[str]:
    """Yield why a placement cannot work."""
    placement = place(project.services, words)
    connected = [host.name for host in situation.hosts if host.is_connected]
    for name in hosts_in(words):
        if connected.count(name) > 1 or "$" in name:
            yield f"the nickname '{name}' is not unique, or contains '$': change it with 'weave set --nickname NAME'"
    if unplaced := listed(name for name, hosts in placement.items() if not hosts):
        command = shlex.join(("weave", "compose-up", *words, situation.me))
        yield f"no host runs {unplaced}: add each to a host's list, or name a host for the rest: {command}"
        return
    for name, hosts in placement.items():
        for owner in project.owners(name):
            if missing := listed(host for host in hosts if host not in placement[owner]):
                text = f"{name} shares a namespace or the mounts of {owner}, which does not run on {missing}"
                yield f"{text}: place {name},{owner} on the same host"
    for key, why in override.bridges.items():
        if are_parted(placement, members := project.members(key)):
            remedies = f"place {','.join(members)} on the same host, or {SECOND_NETWORK}"
            yield f"network {key} cannot span hosts, because {why}: {remedies}"
