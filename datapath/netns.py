"""Runs functions in another network namespace, such as a container's.

`run_in` switches the calling thread with setns(2) and back, because starting a thread for each call would take
milliseconds on a busy machine. A socket stays in the namespace in which it was opened.
"""

import contextlib
import errno
import fcntl
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

NS_GET_NSTYPE = 0xB703
"""Source: linux/nsfs.h."""
OWN = "/proc/thread-self/ns/net"


@contextlib.contextmanager
def opened(path: str) -> Iterator[int]:
    """Open the network namespace at a path and yield its descriptor. Raises: OSError.

    The error is FileNotFoundError also for a regular file, which Docker leaves behind briefly after it unmounts the
    namespace.
    """
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if not _is_namespace(fd):
            raise FileNotFoundError(errno.ENOENT, "not a network namespace", path)
        yield fd
    finally:
        os.close(fd)


def is_namespace(path: str) -> bool:
    """Return whether there is a network namespace at a path; also True if that cannot be determined."""
    try:
        with opened(path):
            return True
    except FileNotFoundError, NotADirectoryError, ProcessLookupError:
        return False
    except OSError:
        return True


def is_own(fd: int) -> bool:
    """Return whether a descriptor belongs to this thread's own network namespace. Raises: OSError."""
    return os.path.samestat(os.fstat(fd), os.stat(OWN))


def run_in[T](path: str, action: Callable[[], T]) -> T:
    """Return the result of `action` in the namespace at a path.

    Raises: OSError if it cannot be entered, as `opened`, and whatever `action` raises.
    """
    if threading.current_thread() is threading.main_thread():
        # /proc/PID/ns/net shows the main thread's namespace, so other programs would see the whole agent move.
        with ThreadPoolExecutor(1, "netns") as helper:
            return helper.submit(lambda: run_in(path, action)).result()
    own = os.open(OWN, os.O_RDONLY | os.O_CLOEXEC)
    try:
        with opened(path) as fd:
            os.setns(fd, os.CLONE_NEWNET)
        try:
            return action()
        finally:
            _return_to(own)
    finally:
        os.close(own)


def _return_to(own: int) -> None:
    try:
        os.setns(own, os.CLONE_NEWNET)
    except OSError as error:
        # Any later change meant for the host would be applied to the container.
        raise AssertionError("this thread cannot leave a container's network namespace") from error


def _is_namespace(fd: int) -> bool:
    try:
        return fcntl.ioctl(fd, NS_GET_NSTYPE) == os.CLONE_NEWNET
    except OSError as error:
        # Other files do not support this ioctl.
        if error.errno not in (errno.ENOTTY, errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP):
            raise
        return False


def has_ended(path: str) -> bool:
    """Return whether the container with a network namespace has exited; False if there is no path."""
    return bool(path) and not is_namespace(path)
