"""Replaces files so that a reader, a crash or a power failure sees either the old content or the new one."""

import errno
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

PRIVATE = 0o600


class Access(NamedTuple):
    """The owner, group and mode of a file."""

    uid: int
    gid: int
    mode: int


def atomic_write(file: Path, data: bytes, mode: int = PRIVATE) -> None:
    """Create or replace a file in an existing directory, and sync both to disk. Raises: OSError."""
    atomic_update({file: data}, mode)


def atomic_update(
    contents: Mapping[Path, bytes | None], mode: int = PRIVATE, access: Mapping[Path, Access] | None = None
) -> None:
    """Replace several files, in order, and then delete those whose content is None. Raises: OSError.

    All new contents are on disk before the first file is replaced, so a full disk changes nothing. `access`
    overrides `mode` and the owner for some files.
    """
    written = {file: data for file, data in contents.items() if data is not None}
    try:
        for file, data in written.items():
            with naming(file):
                _write(temporary_name(file), data, mode, (access or {}).get(file))
        for file in written:
            temporary_name(file).replace(file)
    finally:
        for leftover in filter(os.path.isfile, map(temporary_name, written)):
            leftover.unlink()
    for file in contents:
        if file not in written:
            file.unlink(missing_ok=True)
    for directory in dict.fromkeys(file.parent for file in contents):
        sync_directory(directory)


@contextmanager
def naming(file: Path) -> Iterator[None]:
    """Add a file's name to an OSError that has none, as that of a write to a full disk."""
    try:
        yield
    except OSError as error:
        error.filename = error.filename or str(file)
        raise


def temporary_name(file: Path) -> Path:
    """Return where the new content of a file is staged. Container runtimes do not load a file with such a name."""
    return file.with_name(f".{file.name}.new")


def sync_directory(directory: Path) -> None:
    """Write the entries of a directory to disk. Raises: OSError."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    except OSError as error:
        # Some network and shared-folder file systems cannot sync a directory.
        if error.errno != errno.EINVAL:
            raise
    finally:
        os.close(fd)


def _write(file: Path, data: bytes, mode: int, access: Access | None) -> None:
    mode = mode if access is None else access.mode
    file.unlink(missing_ok=True)
    with open(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as opened:
        if access is not None:
            os.fchown(opened.fileno(), access.uid, access.gid)
        os.fchmod(opened.fileno(), mode)
        opened.write(data)
        opened.flush()
        os.fsync(opened.fileno())
