"""Reads a process's state, parent and start time. Source: proc_pid_stat(5)."""

from typing import NamedTuple


class ProcessStat(NamedTuple):
    """Some fields of `/proc/PID/stat`."""

    state: str
    """One letter, such as `R` or `Z`."""
    parent: int
    start_ticks: int
    """The start time since boot, which tells a process from a later one with the same PID."""


def read_stat(pid: int) -> ProcessStat:
    """Return the fields of a process. Raises: OSError; FileNotFoundError or ProcessLookupError if there is none."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        # The command name, in parentheses, may contain any bytes, including spaces and parentheses.
        fields = file.read().rpartition(b")")[2].split()
    if len(fields) < 20:
        raise ProcessLookupError(f"/proc/{pid}/stat is incomplete")
    return ProcessStat(fields[0].decode(), int(fields[1]), int(fields[19]))
