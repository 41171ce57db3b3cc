"""Drops the privileges of a helper process that reads input from containers."""

import ctypes
import os
import sys

NOBODY = 65_534
PR_SET_NO_NEW_PRIVS = 38


def become_nobody(name: str) -> None:
    """Drop all privileges permanently, if there are any. `name` is that of this process, for a warning."""
    if os.geteuid() != 0:
        return
    ctypes.CDLL(None).prctl(PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    try:
        os.setgroups([])
        os.setgid(NOBODY)
        os.setuid(NOBODY)
    except OSError as error:
        print(f"WARN: {name} cannot drop root: {error.strerror}; allow SETUID and SETGID", file=sys.stderr)
