"""Classifies errors from the kernel and external tools as transient, or as permanent with a hint for the operator.

`datapath.driver` calls `result_of` when an operation fails. Such an error affects only that operation, which is
retried; it never terminates the agent. Errors that can only be our own bugs, such as AssertionError or TypeError, are
not caught.
"""

import errno
import os
import struct
import subprocess

from core.kernel.objects import OpResult, Refused, RetryLater

OPERATING_ERRORS = (
    OSError,
    subprocess.SubprocessError,
    # Malformed responses: invalid UTF-8, a missing JSON field, a truncated struct.
    ValueError,
    LookupError,
    struct.error,
    # The process cannot start another thread.
    RuntimeError,
)
"""All errors that are not bugs."""
RETRY_MS = 100
TRANSIENT: tuple[int, ...] = (errno.EBUSY, errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM, errno.ENODEV, errno.EINTR)
TRANSIENT += (errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EMFILE, errno.ENFILE, errno.ETIMEDOUT)
TRANSIENT += (errno.ENXIO, errno.ESTALE)
"""Errors that may not recur on a retry."""
BLOCKED_ESP = "update the kernel first, because many hosts block the ESP modules to avoid a vulnerability"
HINTS = {
    errno.EPERM: "run the agent as root",
    errno.EACCES: "run the agent as root",
    errno.EOPNOTSUPP: "this kernel lacks the feature; run 'weave doctor' to see what is missing",
    errno.EAFNOSUPPORT: "enable IPv6 in the kernel, and use an MTU of at least 1280",
    errno.ENOENT: "start the container, or attach it again",
    errno.EADDRINUSE: "find the process that uses the UDP port with 'ss -ulnp', or set another port with --port",
    errno.EEXIST: "remove or rename the conflicting object",
    errno.ENOSYS: (
        f"load the modules esp4 and gcm (CONFIG_INET_ESP, CONFIG_CRYPTO_GCM); {BLOCKED_ESP}; the sleeve is used for now"
    ),
    errno.EPROTONOSUPPORT: (
        f"load the modules nf_tables (CONFIG_NF_TABLES_INET), xfrm_user and esp4 (CONFIG_INET_ESP); {BLOCKED_ESP}"
    ),
    errno.ENOPKG: "install the nftables package, built with JSON support",
    errno.ENOEXEC: "upgrade the nftables package: old versions crash on sets that newer ones have created",
    errno.EKEYREVOKED: "no action needed: new keys are negotiated automatically",
    errno.ENAMETOOLONG: "use a shorter container ID or namespace path",
    errno.ENOSPC: "a kernel table is full: remove unused entries, or raise its limit",
    errno.EPROTO: "this kernel or tool version may be unsupported; report a bug with the output of 'weave doctor'",
}
HINT = "check the kernel log with 'dmesg'"


class ToolError(OSError):
    """An external command failed. Its message is more informative than the errno."""


class ObjectConflict(Exception):
    """A foreign object prevents creating or removing one of ours. The message names it."""


def number_of(error: Exception) -> int:
    """Return the errno that describes an error best."""
    if isinstance(error, OSError):
        return error.errno or errno.EIO
    return errno.EAGAIN if isinstance(error, RuntimeError | subprocess.SubprocessError) else errno.EPROTO


def is_transient(error: Exception) -> bool:
    """Return whether trying again soon may help."""
    return number_of(error) in TRANSIENT


def result_of(name: str, error: Exception) -> OpResult:
    """Return the result of an operation that has failed; `name` is that of its object."""
    number = number_of(error)
    text = (error.strerror or str(error)) if isinstance(error, OSError) else str(error) or repr(error)
    what = os.strerror(number).lower()
    why = text if isinstance(error, ToolError) else what if what in text.lower() else f"{what} ({text})"
    if number in TRANSIENT:
        return RetryLater(RETRY_MS, f"{name}: {why}")
    return Refused(f"{name}: {why}", HINTS.get(number, HINT))
