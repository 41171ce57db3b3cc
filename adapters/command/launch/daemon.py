"""Starts the agent as a background process, and waits until it works."""

from __future__ import annotations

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
from adapters.shared.password import KEY_FD_OPTION, to_pipe
from adapters.shared.saved_config import Launch

READY_TIMEOUT_S = 600.0
"""On a host that has just booted with many containers an agent may take minutes to start, and is wanted all the same.
One that cannot work says so and ends."""
PROGRESS_AFTER_S, PROGRESS_EVERY_S = 2.0, 10.0
READY = "ok"
"""The line that an agent writes when it is ready; later lines are for people."""
TAIL_SIZE = 64 * 1024
"""Bytes; more than the last lines of a log have."""
LOG_KEPT_SIZE = 10 * 1024 * 1024
"""Bytes; a longer log is put aside at the next launch, and replaces the one put aside before."""


class Progress:
    """Tells a user who has waited for a while that the agent is starting, and then what it is doing."""

    def __init__(self, log: Callable[[], str]) -> None:
        """`log` returns the latest message of the agent."""
        self._log = log
        self._began_s = time.monotonic()
        self._speaks_at_s = self._began_s + PROGRESS_AFTER_S
        self._is_first = True

    def report_if_slow(self) -> None:
        """Call this again and again."""
        now_s = time.monotonic()
        if now_s <= self._speaks_at_s:
            return
        text = "the agent is starting ..."
        if not self._is_first:
            text = f"the agent is still starting after {now_s - self._began_s:.0f} s; its log ends with: {self._log()}"
        self._is_first = False
        self._speaks_at_s = now_s + PROGRESS_EVERY_S
        print(f"weave: {text}", file=sys.stderr, flush=True)


def is_ready(answer: str) -> bool:
    """Say whether an agent's output means that it is ready; print the other lines."""
    first, _, rest = answer.strip().partition("\n")
    if first != READY:
        return False
    for line in rest.splitlines():
        print(line if line.startswith("WARNING: ") else f"weave: {line}", file=sys.stderr, flush=True)
    return True


def is_started_by_systemd(pid: int) -> bool:
    """Say whether systemd has started an agent, and so looks after it. Versions before 248 do not tell."""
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
    """Start an agent and wait until it works; return its pid. Raises: LaunchError, OSError.

    `key` is None without a password. `replaces` is the pid of an agent that the new one stops as soon as it has loaded,
    which takes most of the time. `like` has the variables and the working directory to use instead of our own.
    """
    runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
    log_path = runtime / LOG
    if log_path.exists() and log_path.stat().st_size > LOG_KEPT_SIZE:
        # Processes that have outlived the last agent go on writing to the same file.
        shutil.copyfile(log_path, runtime / f"{LOG}.1")
        os.truncate(log_path, 0)
    reading, writing = os.pipe()
    told = [READY_FD, str(writing)]
    if replaces is not None:
        told += [REPLACES, str(replaces)]
    passed = [writing]
    if key is not None:
        passed.append(to_pipe(key))
        told += [KEY_FD_OPTION, str(passed[-1])]
    command = [sys.executable, "-P", "-m", AGENT, "agent", *told, *arguments]
    with log_path.open("ab") as log:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=passed,
            start_new_session=True,
            env=None if like is None else {**os.environ, **like.variables},
            cwd=like.folder if like is not None and os.path.isdir(like.folder) else None,
        )
    for fd in passed:
        os.close(fd)
    try:
        answer = _await(reading, process, log_path)
    finally:
        os.close(reading)
    if is_ready(answer):
        return process.pid
    if process.poll() is None:
        process.kill()
    process.wait()
    if answer.strip():
        raise LaunchError(answer.strip())
    raise LaunchError(
        "The weave agent has died. Consult its log for further details: "
        + "\n".join((str(log_path), *_tail(log_path, 5)))
    )


def _tail(log: Path, count: int) -> list[str]:
    """Return the last lines of a log."""
    with log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - TAIL_SIZE))
        return file.read().decode(errors="replace").strip().splitlines()[-count:]


def _await(reading: int, process: subprocess.Popen[bytes], log: Path) -> str:
    """Return what the agent writes when it is ready or gives up; empty when it just ends or takes too long."""
    answer = b""
    begin, progress = time.monotonic(), Progress(lambda: "".join(_tail(log, 1)))
    while time.monotonic() - begin < READY_TIMEOUT_S:
        ready, _, _ = select.select([reading], [], [], 0.1)
        if ready:
            data = os.read(reading, 65_536)
            if not data:
                return answer.decode(errors="replace")
            answer += data
        elif process.poll() is not None:
            return answer.decode(errors="replace")
        progress.report_if_slow()
    return f"the agent was not ready within {READY_TIMEOUT_S:.0f} seconds"
