"""A cache outside the checkout for test downloads: Debian packages, root file systems and Python packages.

It is in `$XDG_CACHE_HOME/weavenet` or `/var/cache/weavenet`. Each entry is built once, under a lock, and then marked as
complete; an incomplete entry is rebuilt. A superseded entry is removed as soon as no test uses it.
"""

from __future__ import annotations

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
"""After so long the newest versions are looked up again."""
DOWNLOAD_TIMEOUT_S = 1_500
"""A package mirror that gives nothing for so long is one that cannot be had."""

_in_use: dict[Path, int] = {}
"""Descriptors whose locks tell other runs that a folder is in use; they end with this process."""


class UnavailableError(Exception):
    """Something cannot be had on this machine; the text says what and why."""


def folder() -> Path:
    """Return the cache's folder. Raises: UnavailableError."""
    chosen = os.environ.get("XDG_CACHE_HOME")
    path = Path(chosen or "/var/cache") / "weavenet"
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
    """Let one run at a time make things of a name; another one waits, and finds them made."""
    with (folder() / f"{name}.lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def made(name: str, key: str, make: Callable[[Path], None]) -> Path:
    """Return the folder `name-key`, made if it is missing. Call it under the lock of the name."""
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
    """Return what `made` does, made anew from time to time; the one before serves where that fails."""
    period = int(time.time() // LATEST_AGE_MAX_S)
    key, key_before = (key_of((*parts, str(number))) for number in (period, period - 1))
    try:
        return made(name, key, make)
    except UnavailableError:
        if not (folder() / f"{name}-{key_before}" / COMPLETE).exists():
            raise
        return made(name, key_before, make)


def is_recent(path: Path) -> bool:
    """Say whether the newest versions, which `path` tells of, need not be looked up again yet."""
    return path.exists() and time.time() - path.stat().st_mtime < LATEST_AGE_MAX_S


def run(*words: str | Path, what: str) -> str:
    """Run a command that downloads or unpacks, and return what it said. Raises: UnavailableError about `what`."""
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DOWNLOAD_TIMEOUT_S, check=True
        )
    except FileNotFoundError as error:
        raise UnavailableError(f"{what}: {words[0]} is not installed") from error
    except subprocess.TimeoutExpired as error:
        raise UnavailableError(f"{what}: {words[0]} took longer than {DOWNLOAD_TIMEOUT_S} s") from error
    except subprocess.CalledProcessError as error:
        lines = [line for line in f"{error.stdout}\n{error.stderr}".splitlines() if line.strip()]
        raise UnavailableError(f"{what}: {' / '.join(lines[-3:])}") from error
    return done.stdout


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
