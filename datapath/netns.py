"""Runs functions inside another network namespace, for example that of a container.

`run_in` takes the calling thread there and back. A thread of its own for each call would take milliseconds on a busy
machine. Sockets that are opened inside belong to that namespace for ever.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from datapath.bpf import syscall

NS_GET_NSTYPE, CLONE_NEWNET = 0xB703, 0x40000000
"""Source: linux/nsfs.h, linux/sched.h."""

T = TypeVar("T")


@contextlib.contextmanager
def opened(path: str) -> Iterator[int]:
    """Open the network namespace at a path and yield its descriptor. Raises: OSError.

    The error is FileNotFoundError also if there is only an ordinary file, which Docker leaves for a while after the
    namespace has ended.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if not _is_namespace(fd):
            raise FileNotFoundError(errno.ENOENT, "no network namespace", path)
        yield fd
    finally:
        os.close(fd)


def is_namespace(path: str) -> bool:
    """Say whether there is a network namespace at a path; True also if that cannot be found out now."""
    try:
        with opened(path):
            return True
    except (FileNotFoundError, NotADirectoryError, ProcessLookupError):
        return False
    except OSError:
        return True


def is_own(fd: int) -> bool:
    """Say whether a descriptor belongs to this thread's own network namespace. Raises: OSError."""
    return os.path.samestat(os.fstat(fd), os.stat("/proc/thread-self/ns/net"))


def run_in(path: str, action: Callable[[], T]) -> T:
    """Return the result of `action` in the namespace at a path.

    Raises: OSError if it cannot be entered, as `opened`, and whatever `action` raises.
    """
    if threading.current_thread() is threading.main_thread():
        # The namespace of this thread is that of the whole process to everybody who looks at /proc.
        with ThreadPoolExecutor(1, "netns") as helper:
            return helper.submit(lambda: run_in(path, action)).result()
    own = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        with opened(path) as fd:
            syscall.setns(fd)
        try:
            return action()
        finally:
            _return_to(own)
    finally:
        os.close(own)


def _return_to(own: int) -> None:
    try:
        syscall.setns(own)
    except OSError as error:
        # Whatever this thread did next for the host would happen in a container.
        raise AssertionError("this thread cannot leave a container's network namespace") from error


def _is_namespace(fd: int) -> bool:
    try:
        return fcntl.ioctl(fd, NS_GET_NSTYPE) == CLONE_NEWNET
    except OSError:
        # An ordinary file does not support this request.
        return False


def has_ended(path: str) -> bool:
    """Say whether the container with a network namespace has ended; False if there is no path."""
    return bool(path) and not is_namespace(path)
