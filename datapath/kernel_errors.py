"""Translates errors of the kernel and its tools into the result of an operation: try again, or refused with a hint.

The driver calls `result_of` when an operation fails. Any error of the kernel or a tool, however strange, affects only
that operation, which is tried again. It never ends the agent. Errors that can only be bugs of ours (AssertionError,
TypeError and the like) are not caught.
"""

from __future__ import annotations

import errno
import os
import struct
import subprocess

from core.kernel.objects import OpResult, Refused, RetryLater
from datapath.firewall.nftables import ToolError

OPERATING_ERRORS = (
    OSError,
    subprocess.SubprocessError,
    # Answers in an unknown form: text that is not UTF-8, JSON without a field, a structure that is cut short.
    ValueError,
    LookupError,
    struct.error,
    # The process cannot start another thread.
    RuntimeError,
)
"""All errors that are not bugs."""
RETRY_MS = 100
PASSING: tuple[int, ...] = (errno.EBUSY, errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM, errno.ENODEV, errno.EINTR)
PASSING += (errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EMFILE, errno.ENFILE, errno.ETIMEDOUT)
PASSING += (errno.ENXIO, errno.ESTALE)
"""Errors that may disappear when the operation is tried again."""
HINTS = {
    errno.EPERM: "run the agent as root",
    errno.EACCES: "run the agent as root",
    errno.EOPNOTSUPP: "this kernel lacks the feature; 'weave doctor' says what is needed",
    errno.EAFNOSUPPORT: "use a kernel with IPv6 that is not switched off at boot, and an MTU of 1280 or more",
    errno.ENOENT: "start the container, or attach it again",
    errno.EADDRINUSE: "find out what uses the UDP port with 'ss -ulnp', or choose another with --port",
    errno.EEXIST: "remove or rename what has that name",
    errno.ENOSYS: "load the modules esp4 and gcm (CONFIG_INET_ESP, CONFIG_CRYPTO_GCM); the sleeve is used meanwhile",
    errno.EPROTONOSUPPORT: "load the modules nf_tables (CONFIG_NF_TABLES_INET), xfrm_user and esp4 (CONFIG_INET_ESP)",
    errno.ENOPKG: "install the package nftables, built with JSON",
    errno.ENOEXEC: "upgrade the package nftables: old versions crash on sets that newer ones have created",
    errno.EKEYREVOKED: "nothing: the next keys are agreed on in time",
    errno.ENOSPC: "a table of the kernel is full: remove what is not needed, or raise its limit",
    errno.EPROTO: "this looks like a version that weave does not know; report it with the output of 'weave doctor'",
}
HINT = "see the kernel's log with 'dmesg'"


def number_of(error: Exception) -> int:
    """Return the errno that describes an error best."""
    if isinstance(error, OSError):
        return error.errno or errno.EIO
    return errno.EAGAIN if isinstance(error, RuntimeError | subprocess.SubprocessError) else errno.EPROTO


def is_transient(error: Exception) -> bool:
    """Say whether trying again soon may help."""
    return number_of(error) in PASSING


def result_of(name: str, error: Exception) -> OpResult:
    """Return the result of an operation that has failed; `name` is that of its object."""
    number = number_of(error)
    text = (error.strerror or str(error)) if isinstance(error, OSError) else str(error) or repr(error)
    what = os.strerror(number).lower()
    why = text if isinstance(error, ToolError) else what if what in text.lower() else f"{what} ({text})"
    if number in PASSING:
        return RetryLater(RETRY_MS, f"{name}: {why}")
    return Refused(f"{name}: {why}", HINTS.get(number, HINT))
