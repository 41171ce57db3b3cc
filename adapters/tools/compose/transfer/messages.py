"""The messages of a transfer, and their encoding. It performs no I/O.

Any change to them, to their order or to the digests needs a new `VERSION`. Both hosts must have the same.
"""

import json
from dataclasses import dataclass

from adapters.shared.command_line import Failure
from core.formats.serialization import PlainError, codec_of

VERSION = 1


@dataclass(frozen=True, slots=True)
class Options:
    """The options of the command that also apply on the target."""

    is_dry_run: bool = False
    is_forced: bool = False
    sets_aside: bool = False
    pulls: bool = False
    waits: bool = False
    timeout_s: int = 0


@dataclass(frozen=True, slots=True)
class OpenProject:
    """Names the project's directory on the target. It is sent as a message, so that no shell interprets it."""

    directory: str
    options: Options


@dataclass(frozen=True, slots=True)
class Hello:
    """Identifies the sender."""

    peer: str
    project: str


@dataclass(frozen=True, slots=True)
class ServiceSettings:
    """How a service that would move runs on the source."""

    name: str
    digests: tuple[tuple[str, str], ...]
    """The name of each setting, with the digest of its value."""
    layers: tuple[str, ...]
    """Those of its image; empty if unknown. Unlike its ID, they are equal in both of Docker's image stores."""
    read_only: tuple[str, ...]
    """Where its container has read-only mounts with files that are not part of its data."""


@dataclass(frozen=True, slots=True)
class Settings:
    """What the target compares with its own project. It is empty once the source has released the services."""

    services: tuple[ServiceSettings, ...] = ()
    shell_variables: tuple[tuple[str, str], ...] = ()
    """Each one that the project uses, with the digest of the value that it would have without the user's shell."""


@dataclass(frozen=True, slots=True)
class Differences:
    """The response to `Settings`: the reasons to refuse that `--force` overrides."""

    reasons: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class OfferedService:
    """A service that would move."""

    name: str
    image: str
    image_id: str
    is_running: bool
    other_paths: tuple[str, ...]
    """Where its container has a bind mount that exists on the source, but is no data."""


@dataclass(frozen=True, slots=True)
class OfferedStorage:
    """A volume, directory or file of the source."""

    name: str
    """What the source calls it. The target never uses this as a path."""
    mounts: tuple[tuple[str, str], ...]
    """Each service that uses it, with the path in the container."""
    is_file: bool
    size_bytes: int
    inode: str
    digest: str
    """Empty unless the target may already have the same contents."""


@dataclass(frozen=True, slots=True)
class Offer:
    """What the source would send."""

    words: tuple[str, ...]
    services: tuple[OfferedService, ...]
    storage: tuple[OfferedStorage, ...]
    architecture: str
    is_released: bool
    """An earlier run has given the services up, so the target may already have taken them."""
    notes: tuple[str, ...]
    """Those that the source prints, and the target need not repeat."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the services."""
        return tuple(service.name for service in self.services)


@dataclass(frozen=True, slots=True)
class Lacking:
    """The response to `Offer`: those of `ServiceSettings.read_only` that have no files on the target."""

    mounts: tuple[tuple[str, str], ...] = ()
    """Each as a service, and the path in its container."""


@dataclass(frozen=True, slots=True)
class OtherMounts:
    """The response to `Lacking`."""

    read_only: tuple[OfferedStorage, ...] = ()
    """What the source adds to the offer."""
    shares: tuple[tuple[str, str], ...] = ()
    """Each service that has a network share on the source, with the path in its container."""


@dataclass(frozen=True, slots=True)
class Accept:
    """All checks of the target have passed."""

    wanted: tuple[int, ...]
    """The indexes of the offered storage that the target lacks."""
    has_switched: bool
    """The target already has the services, from an earlier run."""
    steps: tuple[str, ...] = ()
    """What the target will do, for `--dry-run`."""


@dataclass(frozen=True, slots=True)
class Ready:
    """The target cannot start the services, and has empty storage for them."""


@dataclass(frozen=True, slots=True)
class EndOfArchive:
    """Follows the data of each volume, directory or file."""


@dataclass(frozen=True, slots=True)
class Digests:
    """What the source has read after the copy, for all offered storage."""

    values: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Verified:
    """The target has the same data on its disk."""


@dataclass(frozen=True, slots=True)
class Switch:
    """The source will not run the services again."""


@dataclass(frozen=True, slots=True)
class Switched:
    """The target has stored the new placement."""


@dataclass(frozen=True, slots=True)
class Finished:
    """The target has started its services."""


@dataclass(frozen=True, slots=True)
class Abort:
    """The sender gives up. From the source, it also means that the services stay there."""

    reason: str


Signal = Ready | Verified | Switch | Switched | Finished
Negotiation = OpenProject | Hello | Settings | Differences | Offer | Lacking | OtherMounts | Accept
Message = Negotiation | EndOfArchive | Digests | Abort | Signal


class Aborted(Failure):
    """The other host has sent `Abort`."""


class Disconnected(Failure):
    """The connection is closed or silent, so the other host's state is unknown."""


def encode(message: Message) -> bytes:
    """Return a message as JSON."""
    return json.dumps(codec_of(Message).plain(message)).encode()


def decode(data: bytes) -> Message:
    """Parse a message, whose size the caller has limited. Raises: Failure."""
    try:
        message: Message = codec_of(Message).typed(json.loads(data))
    except (PlainError, ValueError, RecursionError) as error:
        raise Failure(f"the other host has sent an invalid message: {error}") from None
    return message
