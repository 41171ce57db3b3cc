"""Drops root privileges before the userspace tunnel (the sleeve) reads its first datagram.

Source: capabilities(7), prctl(2).
"""

import ctypes
import os

from datapath.bpf.syscall import is_release_before
from datapath.sleeve_user import USER

UNPRIVILEGED_PORT_MIN = 1024
UNPRIVILEGED_MAPS_SINCE = (5, 19)
"""Older kernels may reject bpf(2) without CAP_BPF, even for reading a map that is already open."""
_NET_BIND_SERVICE, _BPF = 1 << 10, 1 << 39
_PR_SET_DUMPABLE, _PR_SET_KEEPCAPS, _PR_SET_NO_NEW_PRIVS = 4, 8, 38
_CAPABILITY_VERSION_3 = 0x2008_0522
_libc = ctypes.CDLL(None, use_errno=True)


def disable_core_dumps() -> None:
    """Disable core dumps and ptrace access to this process. Raises: OSError."""
    _check(_libc.prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0))


def drop_privileges(port: int) -> None:
    """Switch to `USER` permanently, keeping only the capabilities that the port and the kernel need. Raises:
    OSError."""
    needed = _NET_BIND_SERVICE if port < UNPRIVILEGED_PORT_MIN else 0
    if is_release_before(os.uname().release, UNPRIVILEGED_MAPS_SINCE):
        needed |= _BPF
    _check(_libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
    _check(_libc.prctl(_PR_SET_KEEPCAPS, 1, 0, 0, 0))
    os.setgroups([])
    os.setresgid(USER, USER, USER)
    os.setresuid(USER, USER, USER)
    # The sets are effective, permitted and inheritable: first their lower halves, then their upper ones.
    header, sets = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0), (ctypes.c_uint32 * 6)()
    _check(_libc.capget(header, sets))
    low, high = sets[1] & needed, sets[4] & needed >> 32
    _check(_libc.capset(header, (ctypes.c_uint32 * 6)(low, low, 0, high, high, 0)))
    # Changing the UID resets the dumpable flag.
    disable_core_dumps()


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
