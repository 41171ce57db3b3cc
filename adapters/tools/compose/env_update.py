"""Updates a project's `.env` in place, where a new file could not have the same owner and readers.

That is so if another user owns it, if it has an ACL or further links, or if it is a mount point. Writing in place is
not atomic, so private copies of the old and the new contents are saved first, and `recover` repairs a torn file.
"""

import contextlib
import errno
import fcntl
import os
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path
from typing import BinaryIO

from adapters.shared.atomic_file import atomic_update, naming
from adapters.shared.command_line import Failure


def is_replaceable(file: Path) -> bool:
    """Return whether renaming a new file over an existing one can keep all its properties. It must be no link."""
    status, directory = file.stat(), file.parent
    is_own = status.st_uid == os.geteuid() and status.st_gid in (os.getegid(), *os.getgroups())
    return (
        (is_own or os.geteuid() == 0)
        and status.st_nlink == 1
        and status.st_dev == directory.stat().st_dev
        and os.access(directory, os.W_OK)
        and not _attributes(file)
        and "system.posix_acl_default" not in _attributes(directory)
    )


def write_in_place(env: Path, new: bytes) -> None:
    """Replace the contents of a file. Raises: OSError, after which `recover` still applies."""
    with _opened(env) as file:
        old_copy, new_copy = _copies(env)
        # The old copy comes last, because it marks the update as begun.
        atomic_update({new_copy: new, old_copy: file.read()})
        _overwrite(file, new)
        atomic_update({old_copy: None, new_copy: None})


def is_interrupted(env: Path) -> bool:
    """Return whether an update has begun, and not finished."""
    return _copies(env)[0].exists()


def recover(env: Path) -> list[str]:
    """Undo an interrupted update, and return a note if there was one. Raises: Failure, OSError."""
    if not is_interrupted(env):
        return []
    old_copy, new_copy = _copies(env)
    with _opened(env) as file:
        if not is_interrupted(env):
            # It was still in progress, and this has waited for its lock.
            return []
        old, new = (copy.read_bytes() if copy.exists() else b"" for copy in (old_copy, new_copy))
        if not is_mixture(file.read(), old, new):
            raise Failure(
                f"an earlier run was interrupted while it wrote {env}, which has been edited since: check it against "
                f"its former contents in {old_copy}, delete that file and {new_copy}, and repeat this command"
            )
        _overwrite(file, old)
        atomic_update({old_copy: None, new_copy: None})
    return [f"an earlier run was interrupted while it wrote {env}, whose former contents are restored"]


def is_mixture(current: bytes, old: bytes, new: bytes) -> bool:
    """Return whether an interrupted write can have left these contents. A power failure may leave zeros."""
    columns = zip_longest(current, old, new)
    return all(byte in (None, 0, old_byte, new_byte) for byte, old_byte, new_byte in columns)


def _copies(env: Path) -> tuple[Path, Path]:
    return env.with_name(f"{env.name}.weave-old"), env.with_name(f"{env.name}.weave-new")


@contextlib.contextmanager
def _opened(env: Path) -> Iterator[BinaryIO]:
    with naming(env), env.open("r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file


def _overwrite(file: BinaryIO, contents: bytes) -> None:
    file.seek(0)
    file.write(contents)
    file.truncate()
    file.flush()
    os.fsync(file)


def _attributes(path: Path) -> list[str]:
    try:
        return os.listxattr(path)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []
