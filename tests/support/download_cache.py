"""A cache outside the checkout for test downloads: Debian packages, root file systems and Python packages.

It is in `$XDG_CACHE_HOME/weavenet` or `/var/cache/weavenet`. Each entry is built once, under a lock, and then marked as
complete; an incomplete entry is rebuilt. A superseded entry is removed as soon as no test uses it.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

COMPLETE = ".complete"
LATEST_AGE_MAX_S = 30 * 24 * 3600
"""The age after which the newest versions are looked up again."""
DOWNLOAD_TIMEOUT_S = 1_500
"""A download that takes longer than this counts as unavailable."""

_in_use: dict[Path, int] = {}
"""File descriptors whose locks mark entries as in use for other runs; they are closed when this process exits."""


class UnavailableError(Exception):
    """A resource is unavailable on this machine; the message names it and the cause."""


def folder() -> Path:
    """Return the cache directory. Raises: UnavailableError."""
    cache_home = os.environ.get("XDG_CACHE_HOME")
    path = Path(cache_home or "/var/cache") / "weavenet"
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UnavailableError(f"no cache: {error}") from error
    return path


def key_of(parts: Sequence[str]) -> str:
    """Return a short name for exactly these versions."""
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()[:12]


@contextmanager
def locked(name: str) -> Iterator[None]:
    """Hold an exclusive lock on a name, so that only one run at a time builds its entries."""
    with (folder() / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def made(name: str, key: str, make: Callable[[Path], None]) -> Path:
    """Return the directory `name-key`, building it if it is missing. The caller must hold `locked(name)`."""
    path = folder() / f"{name}-{key}"
    if not (path / COMPLETE).exists():
        shutil.rmtree(path, ignore_errors=True)
        path.mkdir()
        make(path)
        (path / COMPLETE).touch()
    _use(path)
    for other in folder().glob(f"{name}-*"):
        if other != path and len(other.name) == len(path.name):
            _remove_unused(other)
    return path


def newest(name: str, parts: Sequence[str], make: Callable[[Path], None]) -> Path:
    """Like `made`, but rebuild the entry periodically, and fall back to the previous one if that fails."""
    period = int(time.time() // LATEST_AGE_MAX_S)
    key, previous_key = (key_of((*parts, str(number))) for number in (period, period - 1))
    try:
        return made(name, key, make)
    except UnavailableError:
        if not (folder() / f"{name}-{previous_key}" / COMPLETE).exists():
            raise
        return made(name, previous_key, make)


def is_recent(path: Path) -> bool:
    """Return whether the stamp file `path` exists and is younger than `LATEST_AGE_MAX_S`."""
    return path.exists() and time.time() - path.stat().st_mtime < LATEST_AGE_MAX_S


def run(*args: str | Path, what: str, timeout_s: int = DOWNLOAD_TIMEOUT_S) -> str:
    """Run a command that downloads or unpacks, and return its output. Raises: UnavailableError about `what`."""
    try:
        result = subprocess.run(
            args, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s, check=True
        )
    except FileNotFoundError as error:
        raise UnavailableError(f"{what}: {args[0]} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise UnavailableError(f"{what}: {args[0]} took longer than {timeout_s} s") from error
    except subprocess.CalledProcessError as error:
        lines = [line for line in f"{error.stdout}\n{error.stderr}".splitlines() if line.strip()]
        raise UnavailableError(f"{what}: {' / '.join(lines[-3:])}") from error
    return result.stdout


def _use(path: Path) -> None:
    if path not in _in_use:
        _in_use[path] = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        fcntl.flock(_in_use[path], fcntl.LOCK_SH)


def _remove_unused(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return
    else:
        shutil.rmtree(path)
    finally:
        os.close(descriptor)
