"""A model of Docker and Compose on one host, on which the real plan and runner of `weave compose-up` act.

It knows only what decides a container's storage. `tests/docker/versions/test_compose_up_data.py` compares it with the
real programs.
"""

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.tools.compose.project import Project
from adapters.tools.compose.situation import DockerNetwork
from adapters.tools.compose.stored import Contents, Stored
from core.defaults import COMPOSE_CONFIG_HASH, COMPOSE_PROJECT, COMPOSE_SERVICE

NETWORK, TARGET = "shop_default", "/data"
ANONYMOUS, READ_ONLY = "anonymous", ":ro"
Sources = dict[str, str]
"""A Compose file: what each service mounts. That is a path, a volume's name, `ANONYMOUS`, or nothing.

A path or a name may end with `READ_ONLY`.
"""


def config_of(sources: Sources) -> dict:
    """Return what `docker compose config` prints."""
    services, storage = {}, {name: source.removesuffix(READ_ONLY) for name, source in sources.items()}
    for name, source in storage.items():
        mount = {"type": "bind" if source.startswith("/") else "volume", "target": TARGET}
        mount |= {"read_only": True} if sources[name].endswith(READ_ONLY) else {}
        mounts = [mount if source == ANONYMOUS else mount | {"source": source}] if source else []
        services[name] = {"image": "image", "networks": {"default": None}, "volumes": mounts}
    names = (source for source in storage.values() if source not in ("", ANONYMOUS) and not source.startswith("/"))
    volumes = {name: {"name": name} for name in names}
    return {"name": "shop", "services": services, "networks": {"default": {"name": NETWORK}}, "volumes": volumes}


@dataclass
class Container:
    source: str
    """As in the file that has created it."""
    storage: str
    """The path or the volume."""
    network_id: str
    is_running: bool = False

    @property
    def is_writer(self) -> bool:
        return bool(self.source) and not self.source.endswith(READ_ONLY)


@dataclass
class ModelHost:
    """Stands in for a `Runner`'s Compose, daemon and files."""

    name: str
    sources: Sources
    on_start: Callable[[ModelHost, str], None] = lambda *_: None
    on_save: Callable[[ModelHost, Contents], None] = lambda *_: None
    nickname: str = ""
    peer: str = ""
    is_on: bool = True
    by_service: dict[str, Container] = field(default_factory=dict)
    volumes: set[str] = field(default_factory=set)
    paths_with_files: set[str] = field(default_factory=set)
    network: DockerNetwork | None = None
    stored: Stored = field(default_factory=Stored)
    contents: Contents | None = None
    is_unfinished: bool = False
    own: Sequence[str] = ("compose.yaml",)
    _numbers: itertools.count = field(default_factory=itertools.count)

    @property
    def project(self) -> Project:
        return Project(config_of(self.sources))

    def overrides(self, _project: str, contents: Contents, *, is_unfinished: bool) -> tuple[Contents, bool]:
        return contents, is_unfinished

    def save(self, overrides: tuple[Contents, bool]) -> None:
        self.on_save(self, overrides[0])
        self.contents, self.is_unfinished = overrides
        self.stored = self.contents.stored

    def containers(self, _project: str = "") -> list[DockerContainer]:
        return [self._inspect(service, container) for service, container in self.by_service.items()]

    def command(self, verb: str, *args: str) -> None:
        """Run `docker`."""
        options, names = _split(args)
        services = [name.removeprefix("shop-").removesuffix("-1") for name in names]
        if verb == "network":
            assert names == ["rm", NETWORK]
            assert not any(container.is_running for container in self.by_service.values())
            self.network = None
        elif verb == "stop":
            self._stop(services)
        else:
            assert verb == "rm"
            for container in map(self._remove, services):
                assert not container.is_running
                if container.source == ANONYMOUS and {"-v", "--volumes"} & set(options):
                    self.volumes.remove(container.storage)

    def __call__(self, files: Sequence[str], verb: str, *args: str) -> None:
        """Run `docker compose` on the user's file, and on ours if there are more. Raises: Failure."""
        options, services = _split(args)
        overrides = self.contents.services if self.contents and len(files) > 1 else {}
        if any(name not in self.sources and "image" not in fields for name, fields in overrides.items()):
            raise Failure("a service has neither an image nor a build context")
        if verb == "stop":
            self._stop(services)
        elif verb == "down":
            for name in [name for name in self.by_service if name in self.sources]:
                self._remove(name)
            self.network = self.network if any(it.is_running for it in self.by_service.values()) else None
        else:
            assert verb == "up"
            driver = "weavenet" if len(files) > 1 else "bridge"
            self.network = self.network or DockerNetwork(f"network{next(self._numbers)}", driver, {})
            for name in (name for name in services or self.sources if overrides.get(name, {}).get("scale", 1)):
                self._up(name, options)

    def _stop(self, services: Sequence[str]) -> None:
        for name in (name for name in services if name in self.by_service):
            self.by_service[name].is_running = False

    def _up(self, service: str, options: Sequence[str]) -> None:
        source, old = self.sources[service], self.by_service.get(service)
        if old is None or old.source != source or "--force-recreate" in options:
            storage = source.removesuffix(READ_ONLY)
            if source == ANONYMOUS:
                storage = old.storage if old and old.source == ANONYMOUS else f"{next(self._numbers):064x}"
            self._create(service, storage)
        if "--no-start" not in options and not self.by_service[service].is_running:
            self._start(service)

    def _create(self, service: str, storage: str) -> None:
        if storage and not storage.startswith("/"):
            self.volumes.add(storage)
        self.by_service[service] = Container(self.sources[service], storage, self.network.id)

    def _start(self, service: str) -> None:
        container = self.by_service[service]
        self.on_start(self, service)
        container.is_running = True
        if container.storage.startswith("/") and container.is_writer:
            self.paths_with_files.add(container.storage)

    def _remove(self, service: str) -> Container:
        return self.by_service.pop(service)

    def _inspect(self, service: str, container: Container) -> DockerContainer:
        return parse_container(self._document(service, container))

    def _document(self, service: str, container: Container) -> dict:
        storage = container.storage
        mount = {"Type": "bind", "Source": storage} if storage.startswith("/") else {"Type": "volume", "Name": storage}
        return {
            "Name": f"/shop-{service}-1",
            "State": {"Running": container.is_running},
            "Config": {"Labels": {COMPOSE_PROJECT: "shop", COMPOSE_SERVICE: service, COMPOSE_CONFIG_HASH: "1"}},
            "NetworkSettings": {"Networks": {NETWORK: {"NetworkID": container.network_id}}},
            "Mounts": [mount | {"Destination": TARGET, "Driver": "local", "RW": container.is_writer}]
            if storage
            else [],
        }


def _split(args: Sequence[str]) -> tuple[list[str], list[str]]:
    return [word for word in args if word.startswith("-")], [word for word in args if not word.startswith("-")]
