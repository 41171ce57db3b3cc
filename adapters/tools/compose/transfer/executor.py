"""Executes the steps of a transfer on one host. `dialogue.py` decides their order, and what follows a failure."""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import assert_never

from adapters.shared.command_line import Failure
from adapters.shared.docker.storage import Directories
from adapters.tools.compose.data import Storage
from adapters.tools.compose.host_directory import SHARED, host_file
from adapters.tools.compose.project import listed
from adapters.tools.compose.runner import Runner
from adapters.tools.compose.steps import WriteFiles
from adapters.tools.compose.transfer import steps
from adapters.tools.compose.transfer.channel import Channel
from adapters.tools.compose.transfer.containers import Containers
from adapters.tools.compose.transfer.disk import Disk
from adapters.tools.compose.transfer.messages import Digests, EndOfArchive
from adapters.tools.compose.transfer.progress import report, with_progress
from adapters.tools.compose.transfer.record import Record, RecordFile, save_partial_copies
from adapters.tools.compose.transfer.stopping import killed
from adapters.tools.compose.transfer.storage import COPY_MANUALLY, Content, megabytes, users_of


@dataclass
class Executor:
    """Acts on one project of this host, for one run."""

    runner: Runner
    channel: Channel
    disk: Disk
    containers: Containers
    records: RecordFile
    directories: Directories
    unlock: Callable[[], None]

    def __post_init__(self) -> None:
        self._files_before = self.runner.files.snapshot(self.runner.project.name)
        self._last_starts: dict[str, str] = {}
        """When each stopped container was last started, by ID."""
        self.killed: Sequence[str] = ()
        """The names of the containers that have not stopped in time."""

    def execute(self, step: steps.TransferStep) -> None:
        """Execute one step. Raises: Failure, OSError."""
        if isinstance(step, steps.SourceStep):
            self._execute_on_source(step)
        elif isinstance(step, steps.TargetStep):
            self._execute_on_target(step)
        elif isinstance(step, steps.Send):
            self.channel.send(step.signal)
        elif isinstance(step, steps.Expect):
            self.channel.receive(type(step.signal))
        elif isinstance(step, steps.DeleteRecord):
            if self.records.load() == step.record:
                self.records.save(None)
        elif isinstance(step, steps.RestoreFiles):
            self.runner.files.restore(self._files_before)
        elif isinstance(step, steps.Unlock):
            self.unlock()
        else:
            self.runner.run([step])

    def _execute_on_source(self, step: steps.SourceStep) -> None:
        match step:
            case steps.SaveRecord(record):
                self.records.save(record)
                report(f"moving {listed(record.services)}; after a crash, finish the move with: {record.command}")
            case steps.CheckStopped(record, may_be_removed):
                self._check_stopped(record, may_be_removed=may_be_removed)
            case steps.ReportKilled(record):
                self.killed = killed(record, self.containers.all())
                if self.killed:
                    report(f"WARNING: {listed(self.killed)} did not stop in time, and had to be killed")
            case steps.SendStorage(storage, size_bytes):
                self._send(storage, size_bytes)
            case steps.SendDigests(storage):
                report("verifying the copy")
                self.channel.send(Digests(tuple(map(self.disk.digest, storage))))
            case steps.DisableRestart(record):
                for saved in record.containers:
                    self.containers.set_restart_policy(saved.id, "no")
            case steps.RestoreRestart(record):
                restore_restart_policies(self.containers, record)
            case steps.ResumeServices(record):
                for saved in (saved for saved in record.containers if saved.was_running):
                    self.containers.restart(saved.id)
            case _:
                assert_never(step)

    def _execute_on_target(self, step: steps.TargetStep) -> None:
        match step:
            case steps.ExcludeServices():
                self._exclude(step)
            case steps.SavePartialCopies(sources):
                save_partial_copies(self.runner.project.name, sources)
            case steps.RenamePath(storage, suffix):
                self.disk.rename(storage, suffix)
                report(f"{self.runner.me} keeps its former {storage} as {storage.source}{suffix}")
            case steps.CopyVolume(original, copy):
                self._copy_volume(original, copy)
            case steps.CreateStorage(storage, labels):
                self.disk.create(storage, labels)
            case steps.CheckEmpty(storage):
                if self.disk.inspect(storage).content is not Content.EMPTY:
                    raise Failure(f"the {storage} is no longer empty: stop whatever writes to it")
            case steps.ReceiveStorage(storage, placeholders):
                self.disk.write(storage, self.channel.receive_archive(), placeholders)
            case steps.VerifyStorage(storage):
                self._verify(storage)
            case steps.DiscardStorage():
                self._discard(step)
            case steps.CreatePlaceholder(service, volumes):
                self.containers.create_placeholder(self.runner.project.name, service, volumes)
            case _:
                assert_never(step)

    def _check_stopped(self, record: Record, *, may_be_removed: bool) -> None:
        containers = self.containers.all()
        own = [container for container in containers if self.runner.project.service_of(container) in record.services]
        expected, present = {saved.id for saved in record.containers}, {container.id for container in own}
        if present - expected or (expected - present and not may_be_removed):
            raise Failure(f"a container of {listed(record.services)} was created or removed during the move")
        for container in own:
            last_start = self._last_starts.setdefault(container.id, container.started_at)
            if container.state.is_running or container.started_at != last_start:
                raise Failure(f"{container.name} was started during the move, so the copy may be outdated")
        for _, storage in record.mounts:
            if writers := listed(users_of(storage, containers, self.directories, only_writers=True)):
                raise Failure(f"{writers} began to use the {storage} during the move")

    def _send(self, storage: Storage, size_bytes: int) -> None:
        report(f"copying the {storage} ({megabytes(size_bytes)}) to {self.channel.other}")
        with contextlib.closing(self.disk.read(storage)) as chunks:
            for chunk in with_progress(chunks, size_bytes):
                self.channel.send_data(chunk)
        self.channel.send(EndOfArchive())

    def _exclude(self, step: steps.ExcludeServices) -> None:
        if step.contents is not None:
            self.runner.run([WriteFiles(step.contents, is_unfinished=True)])
            return
        # A deployment may have replaced `.env`, which makes Compose read these.
        paths = (SHARED, host_file(self.runner.project.name))
        self.runner.files.save({path: self._files_before[path] or "" for path in paths})

    def _copy_volume(self, original: Storage, copy: Storage) -> None:
        report(f"setting the {original} aside on {self.runner.me}")
        with contextlib.closing(self.disk.read(original)) as chunks:
            self.disk.write(copy, chunks)
        if self.disk.digest(copy) != self.disk.digest(original):
            raise Failure(f"cannot set the {original} aside, because its copy differs: stop whatever writes to it")
        report(f"{self.runner.me} keeps its former {original} as {copy.source}")

    def _verify(self, storage: Sequence[Storage]) -> None:
        ours = tuple(map(self.disk.digest, storage))
        theirs = self.channel.receive(Digests).values
        if ours != theirs:
            differing = listed(
                str(item) for item, own, other in zip(storage, ours, theirs, strict=False) if own != other
            )
            raise Failure(
                f"the copy differs from what {self.channel.other} has now, in the {differing}: stop whatever writes "
                f"there; if this file system changes owners, ACLs or extended attributes, {COPY_MANUALLY}"
            )

    def _discard(self, step: steps.DiscardStorage) -> None:
        if users := listed(users_of(step.storage, self.containers.all(), self.directories)):
            raise Failure(f"the {step.storage} is not removed, because {users} began to use it")
        if step.kept is None:
            self.disk.remove(step.storage)
        else:
            self.disk.clear(step.storage, step.kept)


def restore_restart_policies(containers: Containers, record: Record) -> None:
    """Restore the policies that a move has disabled. Raises: Failure."""
    disabled = [container.id for container in containers.all() if container.restart_policy == "no"]
    for saved in record.containers:
        if saved.id in disabled and saved.restart_policy != "no":
            containers.set_restart_policy(saved.id, saved.restart_policy)
