"""Starts the agent as a background process, and waits until it is ready."""

import os
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from adapters.shared.agent_process import LOG, READY_FD, REPLACES, LaunchError
from adapters.shared.command_line import AGENT
from adapters.shared.last_launch import unsaved_variables
from adapters.shared.password import KEY_FD_OPTION, to_pipe
from adapters.shared.saved_config import Launch

READY_TIMEOUT_S = 600.0
"""An agent may take minutes to start on a host that is booting with many containers.

One that fails reports the error and exits.
"""
PROGRESS_AFTER_S, PROGRESS_EVERY_S = 2.0, 10.0
READY = "ok"
"""The line that an agent writes when it is ready. Any further lines are shown to the user."""
TAIL_SIZE = 64 * 1024
"""Bytes; enough for the last lines of a log."""
LOG_KEPT_SIZE = 10 * 1024 * 1024
"""Bytes. A longer log is rotated at the next launch, replacing the previous copy."""


class Progress:
    """Prints progress messages while the agent is slow to start."""

    def __init__(self, log: Callable[[], str]) -> None:
        """`log` returns the latest message of the agent."""
        self._log = log
        self._began_s = time.monotonic()
        self._next_report_s = self._began_s + PROGRESS_AFTER_S
        self._is_first = True

    def report_if_slow(self) -> None:
        """Print a message if one is due. Call this periodically."""
        now_s = time.monotonic()
        if now_s <= self._next_report_s:
            return
        text = "the agent is starting ..."
        if not self._is_first:
            text = f"the agent is still starting after {now_s - self._began_s:.0f} s"
            if last_line := self._log():
                text += f"; its log ends with: {last_line}"
        self._is_first = False
        self._next_report_s = now_s + PROGRESS_EVERY_S
        print(f"weave: {text}", file=sys.stderr, flush=True)


def is_ready(report: str) -> bool:
    """Return whether an agent's output means that it is ready; print the other lines."""
    first, _, rest = report.strip().partition("\n")
    if first != READY:
        return False
    for line in rest.splitlines():
        print(line if line.startswith("WARNING: ") else f"weave: {line}", file=sys.stderr, flush=True)
    return True


def is_started_by_systemd(pid: int) -> bool:
    """Return whether systemd started an agent, and so supervises it. This requires systemd 248 or later."""
    environment = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    return f"SYSTEMD_EXEC_PID={pid}".encode() in environment


def launch(
    runtime: Path,
    arguments: Sequence[str],
    key: bytes | None = None,
    *,
    replaces: int | None = None,
    like: Launch | None = None,
) -> int:
    """Start an agent and wait until it is ready; return its PID. Raises: LaunchError, OSError.

    `key` is None without a password. `replaces` is the pid of an agent that the new one stops as soon as it has loaded,
    which takes most of the time. `like` has the variables and the working directory to use instead of our own.
    """
    runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
    log_path = runtime / LOG
    if log_path.exists() and log_path.stat().st_size > LOG_KEPT_SIZE:
        # Copy and truncate, because helper processes of the last agent still write to this file.
        shutil.copyfile(log_path, runtime / f"{LOG}.1")
        os.truncate(log_path, 0)
    read_fd, write_fd = os.pipe()
    internal_args = [READY_FD, str(write_fd)]
    if replaces is not None:
        internal_args += [REPLACES, str(replaces)]
    fds = [write_fd]
    if key is not None:
        fds.append(to_pipe(key))
        internal_args += [KEY_FD_OPTION, str(fds[-1])]
    command = [sys.executable, "-P", "-m", AGENT, "agent", *internal_args, *arguments]
    with log_path.open("ab") as log:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=fds,
            start_new_session=True,
            env=None if like is None else {**unsaved_variables(os.environ), **like.variables},
            cwd=like.folder if like is not None and os.path.isdir(like.folder) else None,
        )
    for fd in fds:
        os.close(fd)
    try:
        report = _read_report(read_fd, process, log_path)
    finally:
        os.close(read_fd)
    if is_ready(report):
        return process.pid
    if process.poll() is None:
        process.kill()
    process.wait()
    if report.strip():
        raise LaunchError(report.strip())
    raise LaunchError(
        "The weave agent has died. Consult its log for further details: "
        + "\n".join((str(log_path), *_tail(log_path, 5)))
    )


def _tail(log: Path, count: int) -> list[str]:
    """Return the last lines of a log."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - TAIL_SIZE))
        return file.read().decode(errors="replace").strip().splitlines()[-count:]


def _read_report(read_fd: int, process: subprocess.Popen[bytes], log: Path) -> str:
    """Return the agent's readiness or error report; empty if it exits without one."""
    report = b""
    begin, progress = time.monotonic(), Progress(lambda: "".join(_tail(log, 1)))
    while time.monotonic() - begin < READY_TIMEOUT_S:
        ready, _, _ = select.select([read_fd], [], [], 0.1)
        if ready:
            data = os.read(read_fd, 65_536)
            if not data:
                return report.decode(errors="replace")
            report += data
        elif process.poll() is not None:
            return report.decode(errors="replace")
        progress.report_if_slow()
    return f"the agent was not ready within {READY_TIMEOUT_S:.0f} seconds"
