"""Launches the agent as the systemd unit `weave`, so that it restarts after a crash and after a reboot.

`adapters/shared/systemd_unit.py` describes how the command and the unit's agent work together.
"""

from __future__ import annotations

import os
import select
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from adapters.command.launch import daemon
from adapters.command.launch.daemon import Progress, is_ready
from adapters.shared import saved_config
from adapters.shared import systemd_unit as unit
from adapters.shared.agent_process import LaunchError, running_pid, write_pid
from adapters.shared.command_line import Failure, warn
from adapters.shared.launch_options import settings_of
from adapters.shared.password import PasswordError, from_key_file
from adapters.shared.saved_config import Launch

NO_RESTART = "--no-restart"
LAUNCHED = "launched.pid"
"""Names the agent that a person has started; systemd has not started it since."""
LOOK_S = 0.5
"""How often systemd is asked whether an agent that says nothing still starts."""
LOG_LINES = 5


def launch(launch: Launch, key: bytes | None) -> int:
    """Start the unit's agent, and enable the unit once the agent works; return the agent's pid.

    If it does not start, everything is left as it was. Raises: LaunchError, OSError.
    """
    unit.RUNTIME.mkdir(parents=True, exist_ok=True, mode=0o700)
    with saved_config.unit_launch_rollback():
        unsaved = saved_config.write_unit_launch(launch, key)
        _start()
    state = unit.state()
    pid = state.pid if state is not None else 0
    write_pid(unit.RUNTIME, LAUNCHED, pid)
    if unsaved:
        # Without its launch file, the unit would start at boot with other options.
        warn(unsaved)
        return pid
    try:
        _must("enable", unit.UNIT)
    except LaunchError as error:
        warn(f"the agent is running, but will not start at boot: {error}")
    return pid


def restarted_pid(words: Sequence[str], env: Mapping[str, str], key: bytes | None) -> int | None:
    """Return the agent that systemd has started again, if it has these options; waits until it works."""
    try:
        launch = saved_config.unit_launch()
    except LaunchError:
        return None
    if launch is None or not _is_same(launch, words, env, key) or unit.systemctl("start", unit.UNIT).returncode:
        return None
    found = unit.state()
    if found is None or found.pid in (0, running_pid(unit.RUNTIME, LAUNCHED)):
        return None
    return found.pid


def leave(env: Mapping[str, str], *, keep_launch: bool = False) -> None:
    """Stop and disable the unit, and remove its launch file. Does nothing where systemd is to be left alone."""
    found = unit.find(env)
    if found is None:
        return
    if found.file:
        unit.systemctl("disable", "--now", unit.UNIT)
    if not keep_launch:
        saved_config.remove_unit_launch()


def is_installed(env: Mapping[str, str]) -> bool:
    """Say whether the agent that this environment means can belong to the unit."""
    found = unit.find(env)
    return found is not None and bool(found.file)


def restart(pid: int) -> None:
    """Replace an agent that systemd has started by what is installed; return when it works. Raises: LaunchError."""
    # People may have a unit of another name.
    group = next(
        (line for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines() if line.endswith(".service")), unit.UNIT
    )
    _must("restart", group.rpartition("/")[2])


# Helpers.


def _start() -> None:
    """Start the unit, and wait until its agent works; stop it if it does not. Raises: LaunchError, OSError."""
    pipe = unit.RUNTIME / unit.ANSWER
    pipe.unlink(missing_ok=True)
    os.mkfifo(pipe, 0o600)
    reading = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    try:
        # An interactive launch should not wait for the units that are needed only during boot.
        _must("start", "--no-block", "--job-mode=ignore-requirements", unit.UNIT)
        _await(reading)
    except BaseException:
        unit.systemctl("stop", unit.UNIT)
        raise
    finally:
        os.close(reading)
        pipe.unlink(missing_ok=True)


def _must(*words: str) -> None:
    done = unit.systemctl(*words)
    if done.returncode:
        raise LaunchError(done.stderr.strip() or f"systemctl {words[0]} {unit.UNIT} has failed")


def _await(reading: int) -> None:
    """Wait until the agent says that it works. Raises: LaunchError with what it said instead."""
    answer, is_over = b"", False
    begin_s, progress = time.monotonic(), Progress(lambda: _log(1))
    look_s = begin_s + LOOK_S
    while time.monotonic() - begin_s < daemon.READY_TIMEOUT_S:
        # What an agent has said before its end is still in the pipe.
        if select.select([reading], [], [], 0 if is_over else 0.1)[0]:
            data = os.read(reading, 65_536)
            answer += data
            if data:
                continue
            is_over = True
        if is_over:
            break
        if time.monotonic() > look_s:
            found, look_s = unit.state(), time.monotonic() + LOOK_S
            is_over = found is None or found.is_over
        progress.report_if_slow()
    said = answer.decode(errors="replace").strip()
    if is_over and is_ready(said):
        return
    if not is_over:
        said = f"the agent was not ready within {daemon.READY_TIMEOUT_S:.0f} seconds"
    raise LaunchError(
        said or f"The weave agent has died. Consult its log for further details: journalctl -u weave\n{_log(LOG_LINES)}"
    )


def _log(lines: int) -> str:
    words = ("journalctl", f"--unit={unit.UNIT}", f"--lines={lines}", "--output=cat", "--no-pager", "--quiet")
    try:
        return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout.strip()
    except OSError:
        return ""


def _is_same(launch: Launch, words: Sequence[str], env: Mapping[str, str], key: bytes | None) -> bool:
    """Return whether a `weave launch` would start the same agent as the unit's launch."""
    try:
        wanted = settings_of([*launch.found, *words], env)
        current = settings_of([*launch.found, *launch.words], launch.variables)
        current_key = from_key_file(str(saved_config.unit_key_file())) if launch.has_key else None
    except (Failure, PasswordError):
        return False
    if wanted.config.resume:
        # A restarted agent has resumed already.
        wanted, current = (
            replace(one, config=replace(one.config, resume=False, targets=(), may_give_way=False))
            for one in (wanted, current)
        )
    elif launch.resume:
        return False
    return wanted == current and key == current_key
