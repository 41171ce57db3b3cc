"""Adds what a transfer needs to the model of a host: the contents of storage, restart policies and a connection.

The real planners, state machine and executor of `weave compose-up --send-to` act on it. As with Docker and tar, a write
into storage that has files merges them.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from adapters.shared.command_line import Failure
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.data import Kind, Storage, is_volume
from adapters.tools.compose.host_directory import SHARED, host_file
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.steps import CheckDriver, CheckFiles, PrepareGateway, RecordVersion, Step
from adapters.tools.compose.transfer.messages import Abort, Aborted, Disconnected, EndOfArchive
from adapters.tools.compose.transfer.record import Record
from adapters.tools.compose.transfer.storage import Content, Inspection
from adapters.tools.compose.transfer.toolbox import IMAGE
from tests.laws.compose_model import Container, ModelHost

UNMODELLED = (CheckFiles, CheckDriver, PrepareGateway, RecordVersion)


class ModelRunner(Runner):
    def run(self, steps: Iterable[Step]) -> None:
        super().run(step for step in steps if not isinstance(step, UNMODELLED))


@dataclass
class Line:
    """One end of a connection. The caller reads only once there is input, or no more can come."""

    other: str
    incoming: deque
    outgoing: deque
    is_cut: bool = False

    def send(self, item: object) -> None:
        if not self.is_cut:
            self.outgoing.append(item)

    send_data = send

    def receive(self, kind: type) -> object:
        if not self.incoming:
            raise Disconnected("the connection was lost")
        item = self.incoming.popleft()
        if isinstance(item, Abort):
            raise Aborted(item.reason)
        assert isinstance(item, kind), f"expected {kind}, and received {item}"
        return item

    def receive_archive(self) -> Iterator[bytes]:
        while (item := self.receive(bytes | EndOfArchive)) != EndOfArchive():
            yield item


@dataclass
class Records:
    host: TransferHost

    def load(self) -> Record | None:
        return self.host.record

    def save(self, record: Record | None) -> None:
        if record is not None:
            self.host.need_space()
        self.host.record = record


@dataclass
class Details:
    """What `Container` lacks."""

    id: str
    policy: str = "always"
    image: str = "image"
    starts: int = 0


@dataclass
class TransferHost(ModelHost):
    """Also stands in for an `Executor`'s disk and containers."""

    files: dict[str, bytes] = field(default_factory=dict)
    """The contents of each volume or path."""
    record: Record | None = None
    is_full: bool = False
    _details: list[tuple[Container, Details]] = field(default_factory=list)

    def details(self, service: str = "db") -> Details:
        container = self.by_service[service]
        if not any(known is container for known, _ in self._details):
            self._details.append((container, Details(f"id{len(self._details)}")))
        return next(details for known, details in self._details if known is container)

    @property
    def runs_db(self) -> bool:
        return "db" in self.by_service and self.by_service["db"].is_running

    def reboot(self) -> None:
        if "db" in self.by_service:
            self.by_service["db"].is_running = False
            if self.details().policy == "always":
                self.restart(self.details().id)

    def need_space(self) -> None:
        if self.is_full:
            raise Failure("no space left on device")

    def save(self, overrides: tuple | dict) -> None:
        is_snapshot = isinstance(overrides, dict)
        if not is_snapshot:
            self.need_space()
            super().save(overrides)

    def snapshot(self, project: str) -> dict:
        return {SHARED: self.stored, host_file(project): (self.contents, self.is_unfinished)}

    def restore(self, snapshot: dict) -> None:
        if snapshot != self.snapshot("shop"):
            self.need_space()
        self.stored, (self.contents, self.is_unfinished) = snapshot.values()

    def command(self, verb: str, *args: str) -> None:
        if verb == "rm" and not set(args) <= {container.name for container in self.containers()}:
            raise Failure("no such container")
        super().command(verb, *args)

    def all(self) -> list[DockerContainer]:
        return self.containers()

    def set_restart_policy(self, container_id: str, policy: str) -> None:
        self.need_space()
        self._find(container_id).policy = policy

    def restart(self, container_id: str) -> None:
        self._find(container_id)
        self.on_start(self, "db")
        self.by_service["db"].is_running = True

    def create_placeholder(self, _project: str, service: str, volumes: Sequence[Storage]) -> None:
        self.need_space()
        assert service not in self.by_service
        self.by_service[service] = Container(self.sources[service], volumes[0].source, "")
        self.details().policy, self.details().image = "no", IMAGE

    def inspect(self, storage: Storage) -> Inspection:
        if storage.source not in self.files:
            return Inspection(Content.MISSING)
        if storage.kind is Kind.FILE:
            return Inspection(Content.FILE, inode=self.name)
        return Inspection(Content.DIRECTORY if self.files[storage.source] else Content.EMPTY, inode=self.name)

    def digest(self, storage: Storage) -> str:
        return repr(self.files[storage.source])

    def read(self, storage: Storage) -> Iterator[bytes]:
        contents = self.files[storage.source]
        yield from (contents[:1], contents[1:])

    def create(self, storage: Storage, _labels: dict) -> None:
        self.need_space()
        assert storage.source not in self.files
        self.files[storage.source] = b""
        if is_volume(storage):
            self.volumes.add(storage.source)

    def write(self, storage: Storage, chunks: Iterable[bytes], _placeholders: Sequence[str] = ()) -> None:
        for chunk in chunks:
            self.files[storage.source] += chunk
            self.need_space()

    def rename(self, storage: Storage, suffix: str) -> None:
        self.files[storage.source + suffix] = self.files.pop(storage.source)

    def remove(self, storage: Storage) -> None:
        del self.files[storage.source]
        self.volumes.discard(storage.source)

    def clear(self, storage: Storage, _before: Inspection) -> None:
        self.files[storage.source] = b""

    def _find(self, container_id: str) -> Details:
        if "db" not in self.by_service or self.details().id != container_id:
            raise Failure("no such container")
        return self.details()

    def _up(self, service: str, options: Sequence[str]) -> None:
        is_outdated = service in self.by_service and self.details(service).image == IMAGE
        super()._up(service, [*options, "--force-recreate"] if is_outdated else options)

    def _inspect(self, service: str, container: Container) -> DockerContainer:
        details, inspected = self.details(service), super()._inspect(service, container)
        return inspected._replace(
            id=details.id, restart_policy=details.policy, image_name=details.image, started_at=str(details.starts)
        )
