"""Stores what the hosts must remember until a move has finished, beside the host's file.

Between the two hosts' switches, each one's placement names the other. Only this record then shows which host has the
current data, also after Compose has removed the stopped containers. A version may only add fields with defaults.
"""

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from adapters.shared.atomic_file import atomic_update
from adapters.shared.command_line import Failure
from adapters.tools.compose.data import Storage
from adapters.tools.compose.files import READABLE
from adapters.tools.compose.host_directory import host_file
from adapters.tools.compose.project import listed
from adapters.tools.compose.stored import Applied
from core.formats.serialization import PlainError, codec_of


@dataclass(frozen=True, slots=True)
class SavedContainer:
    """A container as it was before the move."""

    id: str
    restart_policy: str
    """As `docker update` takes it."""
    was_running: bool


@dataclass(frozen=True, slots=True)
class Record:
    """A move that has begun."""

    command: str
    """The command line that finishes it."""
    target_peer: str
    services: tuple[str, ...]
    mounts: tuple[tuple[str, Storage], ...]
    """Each with its service."""
    containers: tuple[SavedContainer, ...]
    """In the order in which they were started."""

    def is_released(self, applied: Applied | None) -> bool:
        """Return whether this host's placement has given the services to another host."""
        if applied is None:
            return False
        return all(name in applied.placement and name not in applied.here for name in self.services)

    def __str__(self) -> str:
        return f"The move of {listed(self.services)} has not finished. To finish it, run this here:\n  {self.command}"


@dataclass(frozen=True, slots=True)
class RecordFile:
    """The record of one project. The caller holds the host's lock to change it."""

    path: Path

    def load(self) -> Record | None:
        """Return the record, if a move is unfinished. Raises: Failure, OSError."""
        try:
            record: Record = codec_of(Record).typed(json.loads(self.path.read_bytes()))
        except FileNotFoundError:
            return None
        except PlainError, ValueError:
            raise Failure(f"{self.path} is damaged: delete it, and repeat this command") from None
        return record

    def save(self, record: Record | None) -> None:
        """Replace or delete the record durably. Raises: OSError."""
        data = None if record is None else json.dumps(codec_of(Record).plain(record)).encode()
        atomic_update({self.path: data}, READABLE)


def load_partial_copies(project: str) -> tuple[str, ...]:
    """Return the read-only storage that a move to this host has begun to fill. Raises: OSError."""
    try:
        return tuple(map(os.fsdecode, _partial_copies_file(project).read_bytes().split(b"\0")))
    except FileNotFoundError:
        return ()


def save_partial_copies(project: str, sources: Sequence[str]) -> None:
    """Replace that list durably. Without it, a repeated move would take half a library for the target's own."""
    atomic_update({_partial_copies_file(project): b"\0".join(map(os.fsencode, sources)) or None}, READABLE)


def _partial_copies_file(project: str) -> Path:
    return host_file(project).with_suffix(".partial")
