"""What `weave compose-up` knows of a project and its surroundings: the input of its pure decisions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from adapters.command.compose.config import Fields
from adapters.shared.docker.container import DockerContainer
from core.defaults import COMPOSE_PREFIX, COMPOSE_PROJECT, COMPOSE_SERVICE

Placement = Mapping[str, list[str]]
"""The hosts of each service, sorted."""
Positions = Mapping[str, Mapping[str, int]]
"""By network and service, which of this host's addresses the service prefers (`core.networks.addresses`)."""


class Project:
    """The user's files, as `docker compose config` has validated and resolved them."""

    def __init__(self, config: Fields, *, is_partial: bool = False) -> None:
        self.config = config
        self.is_partial = is_partial
        """It lacks the services of inactive profiles."""
        self.name: str = config["name"]
        self.services: Mapping[str, Fields] = config.get("services") or {}
        self.networks: Mapping[str, Fields] = config.get("networks") or {}

    def image(self, service: str) -> str:
        """Return the name of a service's image."""
        return self.services[service].get("image") or f"{self.name}-{service}"

    def scale(self, service: str) -> int:
        """Return a service's number of containers on each of its hosts."""
        fields = self.services[service]
        return int(fields.get("scale", fields.get("deploy", {}).get("replicas", 1)))

    def mounts(self) -> list[tuple[str, Fields]]:
        """Return the named volumes and bind mounts, each with its service."""
        mounts = ((name, mount) for name, service in self.services.items() for mount in service.get("volumes", ()))
        return [(name, mount) for name, mount in mounts if mount.get("source")]

    def builder(self, service: str) -> str:
        """Return the service that builds a service's image, which may be another one; empty for none."""
        same = (name for name in (service, *self.services) if self.image(name) == self.image(service))
        return next((name for name in same if "build" in self.services[name]), "")

    def owners(self, service: str) -> list[str]:
        """Return the services whose namespaces or mounts a sidecar uses."""
        fields = self.services[service]
        names = {f"service:{name}": name for name in self.services}
        names |= {f"container:{it.get('container_name')}": name for name, it in self.services.items()}
        targets = [fields.get(key) for key in ("network_mode", "pid", "ipc")]
        for text in fields.get("volumes_from", ()):
            target = text.removesuffix(":ro").removesuffix(":rw")
            targets += (target, f"service:{target}")
        return [names[target] for target in targets if target in names]

    def networks_of(self, service: str) -> list[str]:
        """Return the keys of the networks that a service joins."""
        return list(self.services[service].get("networks") or ())

    def members(self, network: str) -> list[str]:
        """Return the services on a network, given its key."""
        return [name for name in self.services if network in self.networks_of(name)]

    def service_of(self, container: DockerContainer) -> str:
        """Return the service of a container; empty if it is of another project or of `docker compose run`."""
        labels = container.labels
        is_own = labels.get(COMPOSE_PROJECT) == self.name and labels.get(f"{COMPOSE_PREFIX}oneoff") != "True"
        return labels.get(COMPOSE_SERVICE, "") if is_own else ""


class Stored(NamedTuple):
    """The choices in `weave.yaml`, which is the same on all hosts. The field names are its keys."""

    project: str = ""
    placement: Sequence[str] = ()
    """The command's arguments."""
    separate_volumes: Sequence[str] = ()
    """The shared volumes of which each host may have its own."""
    default_files: bool = False
    """The user had no `COMPOSE_FILE`, so each run looks for the files again."""


class Applied(NamedTuple):
    """What the last run has applied on this host. The field names are the keys in the host's file."""

    host: str
    placement: Placement
    positions: Positions


class Situation(NamedTuple):
    """The state of this host and of the others."""

    me: str
    hosts: Sequence[Fields]
    """From the agent's `/hosts`."""
    replicas: Mapping[str, Sequence[Fields]]
    """The containers of each service on other hosts, from the agent's `/projects`."""
    stored: Stored
    applied: Applied | None
    containers: Sequence[DockerContainer]
    """Those of the project, and all others on its networks."""
    networks: Mapping[str, Fields]
    volumes: Sequence[str]
    images: Mapping[str, Fields]
    """By service."""
    directories: Mapping[str, bool]
    """For each mounted path that is or will be a directory, whether it is inside the project."""


def listed(names: Iterable[str]) -> str:
    """Return names for a message, sorted and without duplicates."""
    return ", ".join(sorted(set(names)))
