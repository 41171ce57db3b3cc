"""The typed view of a Compose project, as `docker compose config` has validated and resolved it. It performs no I/O.

Source: compose-go, types/types.go.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from adapters.shared.docker.container import DockerContainer, Mount
from adapters.shared.docker.storage import Volume
from adapters.tools.compose.config import Fields

COMPLETED = "service_completed_successfully"


@dataclass(frozen=True, slots=True)
class Dependency:
    """An entry of `depends_on`."""

    condition: str
    is_required: bool


@dataclass(frozen=True, slots=True)
class Port:
    """An entry of `ports`."""

    published: str
    host_address: str
    """Empty for the daemon's default."""
    target: str
    protocol: str


@dataclass(frozen=True, slots=True)
class Service:
    """The settings of a service that matter for its placement."""

    image: str
    """The name under which Compose pulls or builds it."""
    names_image: bool
    """The user's files have `image`, and not only `build`."""
    is_built: bool
    build_contexts: tuple[str, ...]
    """The services whose images its build uses."""
    pull_policy: str
    scale: int
    """The number of containers on each of its hosts."""
    has_profiles: bool
    mounts: tuple[Mount, ...]
    """As its container would have them, without the image's volumes. An anonymous volume has no name yet."""
    volumes_from: tuple[str, ...]
    """Each as `service:NAME` or `container:NAME`, like the entries of `namespaces`."""
    network_mode: str
    namespaces: tuple[str, ...]
    """The values of `network_mode`, `pid` and `ipc`."""
    container_name: str
    networks: Mapping[str, tuple[str, ...]]
    """Its aliases, by the key of each network that it joins."""
    links: tuple[str, ...]
    ports: tuple[Port, ...]
    depends_on: Mapping[str, Dependency]
    environment: Mapping[str, str]
    log_options: tuple[str, ...]
    """The values of the log driver's options."""
    arguments: tuple[str, ...]
    """Its entrypoint and command, as far as the Compose files set them."""
    host_aliases: tuple[str, ...]
    """The names that `extra_hosts` maps to `host-gateway`."""


@dataclass(frozen=True, slots=True)
class Network:
    """A network that the project defines or uses."""

    name: str
    """Its name in Docker."""
    driver: str
    is_external: bool
    is_internal: bool


class Project:
    """The user's files."""

    def __init__(self, config: Fields, *, active: Sequence[str] | None = None, is_partial: bool = False) -> None:
        self.config = config
        """The document itself, only for converting its networks and for comparing it with another."""
        self.is_partial = is_partial
        """It lacks the services of inactive profiles."""
        self.name: str = config["name"]
        volumes = {key: _volume(fields) for key, fields in _section(config, "volumes").items()}
        self.volumes = {volume.name: volume for volume in volumes.values()}
        """By their names in Docker."""
        self.external_volumes = [it["name"] for it in _section(config, "volumes").values() if it.get("external")]
        self.networks = {key: _network(fields) for key, fields in _section(config, "networks").items()}
        self.services = {
            name: _service(fields, f"{self.name}-{name}", volumes)
            for name, fields in _section(config, "services").items()
        }
        self.active = list(self.services) if active is None else active
        """The services without a profile, or with one in `COMPOSE_PROFILES`."""

    def mounts(self) -> list[tuple[str, Mount]]:
        """Return all mounts, each with its service."""
        return [(name, mount) for name, service in self.services.items() for mount in service.mounts]

    def builder(self, service: str) -> str:
        """Return the service that builds a service's image, which may be another one; empty for none."""
        image = self.services[service].image
        candidates = (name for name in (service, *self.services) if self.services[name].image == image)
        return next((name for name in candidates if self.services[name].is_built), "")

    def owners(self, service: str) -> list[str]:
        """Return the services whose namespaces or mounts a sidecar uses."""
        by_reference = {f"service:{name}": name for name in self.services}
        by_reference |= {f"container:{other.container_name}": name for name, other in self.services.items()}
        references = (*self.services[service].namespaces, *self.services[service].volumes_from)
        return [by_reference[reference] for reference in references if reference in by_reference]

    def members(self, network: str) -> list[str]:
        """Return the services on a network, given its key."""
        return [name for name, service in self.services.items() if network in service.networks]

    def is_job(self, service: str) -> bool:
        """Return whether another service waits for this one to complete."""
        dependencies = (other.depends_on.get(service) for other in self.services.values())
        return any(dependency.condition == COMPLETED for dependency in dependencies if dependency)

    def service_of(self, container: DockerContainer) -> str:
        """Return the service of a container; empty if it is no replica of a service of this project."""
        return container.compose_service if container.compose_project == self.name else ""

    def containers_of(self, service: str, containers: Iterable[DockerContainer]) -> list[DockerContainer]:
        """Return those of the containers that belong to a service."""
        return [container for container in containers if self.service_of(container) == service]


def listed(names: Iterable[str]) -> str:
    """Return names for a message, sorted and without duplicates."""
    return ", ".join(sorted(set(names)))


def unescaped(text: str) -> str:
    """Return the value of a string in a Compose file that has no variables, such as the output of `config`."""
    return text.replace("$$", "$")


def _service(fields: Fields, default_image: str, volumes: Mapping[str, Volume]) -> Service:
    contexts = _section(_section(fields, "build"), "additional_contexts").values()
    tmpfs = (Mount("tmpfs", "", "", "", text.partition(":")[0], is_writable=True) for text in fields.get("tmpfs", ()))
    return Service(
        image=fields.get("image") or default_image,
        names_image=bool(fields.get("image")),
        is_built="build" in fields,
        build_contexts=tuple(text.removeprefix("service:") for text in contexts if text.startswith("service:")),
        pull_policy=fields.get("pull_policy", ""),
        scale=int(fields.get("scale", _section(fields, "deploy").get("replicas", 1))),
        has_profiles="profiles" in fields,
        mounts=(*tmpfs, *(_mount(mount, volumes) for mount in fields.get("volumes", ()))),
        volumes_from=tuple(map(_owner_of_volumes, fields.get("volumes_from", ()))),
        network_mode=fields.get("network_mode", ""),
        namespaces=tuple(fields[key] for key in ("network_mode", "pid", "ipc") if fields.get(key)),
        container_name=fields.get("container_name", ""),
        networks={
            key: tuple((endpoint or {}).get("aliases", ())) for key, endpoint in _section(fields, "networks").items()
        },
        links=tuple(fields.get("links", ())),
        ports=tuple(map(_port, fields.get("ports", ()))),
        depends_on={
            name: Dependency(dependency["condition"], dependency.get("required", True))
            for name, dependency in _section(fields, "depends_on").items()
        },
        environment={
            name: unescaped(value) for name, value in _section(fields, "environment").items() if value is not None
        },
        log_options=tuple(map(str, _section(_section(fields, "logging"), "options").values())),
        arguments=(*_words(fields.get("entrypoint")), *_words(fields.get("command"))),
        host_aliases=tuple(_host_aliases(fields.get("extra_hosts") or ())),
    )


def _port(fields: Fields) -> Port:
    published, target = (str(fields.get(key, "")) for key in ("published", "target"))
    return Port(published, fields.get("host_ip", ""), target, fields.get("protocol", "tcp"))


def _words(command: str | Sequence[str] | None) -> Iterable[str]:
    return [command] if isinstance(command, str) else map(str, command or ())


def _host_aliases(extra_hosts: Fields | Sequence[str]) -> Iterator[str]:
    """Depending on its version, Compose prints a mapping, or a list of `NAME:ADDRESS` or of `NAME=ADDRESS`."""
    entries = (f"{name}={it}" for name, it in extra_hosts.items()) if isinstance(extra_hosts, Mapping) else extra_hosts
    for entry in entries:
        if alias := re.fullmatch("(.+)[:=]host-gateway", entry):
            yield alias[1]


def _mount(fields: Fields, volumes: Mapping[str, Volume]) -> Mount:
    kind, source = fields["type"], fields.get("source", "")
    target, is_writable = unescaped(fields.get("target", "")), not fields.get("read_only")
    if kind != "volume":
        is_shared = _section(fields, "bind").get("propagation", "").endswith("shared")
        return Mount(kind, "", "", unescaped(source), target, is_writable, is_shared)
    volume = volumes[source] if source else Volume("")
    return Mount(kind, volume.name, volume.driver, "", target, is_writable)


def _owner_of_volumes(text: str) -> str:
    reference = text.removesuffix(":ro").removesuffix(":rw")
    return reference if reference.startswith(("container:", "service:")) else f"service:{reference}"


def _volume(fields: Fields) -> Volume:
    options = {key: unescaped(str(value)) for key, value in _section(fields, "driver_opts").items()}
    return Volume(fields["name"], fields.get("driver", "local"), options)


def _network(fields: Fields) -> Network:
    return Network(fields["name"], fields.get("driver", ""), bool(fields.get("external")), bool(fields.get("internal")))


def _section(parent: Fields, key: str) -> Fields:
    return parent.get(key) or {}
