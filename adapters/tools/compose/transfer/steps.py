"""The steps of a transfer, besides those of an ordinary run. `executor.py` executes them."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from adapters.tools.compose.data import Storage
from adapters.tools.compose.project import listed
from adapters.tools.compose.steps import Step
from adapters.tools.compose.stored import Contents
from adapters.tools.compose.transfer.messages import Signal
from adapters.tools.compose.transfer.record import Record
from adapters.tools.compose.transfer.storage import Inspection, megabytes


class Unlisted:
    """A step that `--dry-run` does not print."""


@dataclass(frozen=True, slots=True)
class Send(Unlisted):
    """Send a message that has no contents."""

    signal: Signal


@dataclass(frozen=True, slots=True)
class Expect(Unlisted):
    """Wait for a message that has no contents."""

    signal: Signal


@dataclass(frozen=True, slots=True)
class SaveRecord(Unlisted):
    """Remember the move, so that repeating the command can finish it."""

    record: Record


@dataclass(frozen=True, slots=True)
class DeleteRecord(Unlisted):
    """Forget a move, unless a later one has replaced its record."""

    record: Record


@dataclass(frozen=True, slots=True)
class CheckStopped(Unlisted):
    """Fail if the services run, or have run since the first such step, or if anything else can write their data."""

    record: Record
    may_be_removed: bool = False
    """Under the new placement, `docker compose up` removes the containers."""


@dataclass(frozen=True, slots=True)
class ReportKilled(Unlisted):
    """Name the containers that have not stopped in time."""

    record: Record


@dataclass(frozen=True, slots=True)
class SendStorage:
    """Stream an archive to the target."""

    storage: Storage
    size_bytes: int

    def __str__(self) -> str:
        return f"copy the {self.storage} ({megabytes(self.size_bytes)})"


@dataclass(frozen=True, slots=True)
class SendDigests:
    """Read the storage again, which also notices whatever has written to it during the copy."""

    storage: Sequence[Storage]

    def __str__(self) -> str:
        return "read the data again, to verify the copy"


@dataclass(frozen=True, slots=True)
class DisableRestart:
    """Keep Docker from starting the stopped containers at boot, as it does under `restart: always`."""

    record: Record

    def __str__(self) -> str:
        return f"disable the restart policy of {listed(self.record.services)}"


@dataclass(frozen=True, slots=True)
class RestoreRestart(Unlisted):
    """Undo `DisableRestart`, for the containers that still exist."""

    record: Record


@dataclass(frozen=True, slots=True)
class ResumeServices(Unlisted):
    """Start the containers that ran before the move."""

    record: Record


@dataclass(frozen=True, slots=True)
class ExcludeServices:
    """Make Compose read files that place the services on the source."""

    services: Sequence[str]
    contents: Contents | None
    """None to keep the present placement."""

    def __str__(self) -> str:
        return f"keep {listed(self.services)} from starting until the switch"


@dataclass(frozen=True, slots=True)
class RestoreFiles(Unlisted):
    """Return the project's files to their state before this run."""


@dataclass(frozen=True, slots=True)
class LiftExclusion(RestoreFiles):
    """Undo `ExcludeServices`."""


@dataclass(frozen=True, slots=True)
class SavePartialCopies(Unlisted):
    """Remember which read-only volumes and paths may be incomplete."""

    sources: Sequence[str]


@dataclass(frozen=True, slots=True)
class RenamePath:
    """Set a directory or a file aside."""

    storage: Storage
    suffix: str

    def __str__(self) -> str:
        return f"set the {self.storage} aside as {self.storage.source}{self.suffix}"


@dataclass(frozen=True, slots=True)
class CopyVolume:
    """Copy a volume, which Docker cannot rename, into an empty one, and verify the copy."""

    original: Storage
    copy: Storage

    def __str__(self) -> str:
        return f"set the {self.original} aside as {self.copy.source}"


@dataclass(frozen=True, slots=True)
class CreateStorage:
    """Create an empty volume, directory or file. It fails if that exists."""

    storage: Storage
    labels: Mapping[str, str]

    def __str__(self) -> str:
        return f"create the {self.storage}"


@dataclass(frozen=True, slots=True)
class CheckEmpty(Unlisted):
    """Fail if storage has gained files since the plan was made."""

    storage: Storage


@dataclass(frozen=True, slots=True)
class ReceiveStorage:
    """Unpack an archive from the source, and sync it to disk."""

    storage: Storage
    placeholders: Sequence[str]

    def __str__(self) -> str:
        return f"receive the {self.storage}"


@dataclass(frozen=True, slots=True)
class VerifyStorage:
    """Read the storage, and compare it with the source's digests."""

    storage: Sequence[Storage]

    def __str__(self) -> str:
        return "verify the copy"


@dataclass(frozen=True, slots=True)
class DiscardStorage:
    """Delete this run's partial copy, or a volume that `CopyVolume` has copied. No other step deletes data."""

    storage: Storage
    kept: Inspection | None = None
    """If the volume or directory itself stays, its earlier state."""

    def __str__(self) -> str:
        return f"discard the original {self.storage}, once its copy is verified"


@dataclass(frozen=True, slots=True)
class CreatePlaceholder(Unlisted):
    """Attach received volumes to a service: Compose passes anonymous ones on, and none can be pruned."""

    service: str
    volumes: Sequence[Storage]


@dataclass(frozen=True, slots=True)
class Unlock(Unlisted):
    """Admit other runs on this host, before steps that may wait for other hosts."""


SourceStep = (
    SaveRecord
    | CheckStopped
    | ReportKilled
    | SendStorage
    | SendDigests
    | DisableRestart
    | RestoreRestart
    | ResumeServices
)
TargetStep = (
    ExcludeServices
    | SavePartialCopies
    | RenamePath
    | CopyVolume
    | CreateStorage
    | CheckEmpty
    | ReceiveStorage
    | VerifyStorage
    | DiscardStorage
    | CreatePlaceholder
)
TransferStep = Step | SourceStep | TargetStep | Send | Expect | DeleteRecord | RestoreFiles | Unlock
