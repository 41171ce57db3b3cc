"""Launches the agent as the systemd unit `weave`, so that it restarts after a crash and after a reboot.

`adapters/shared/systemd_unit.py` describes how the command and the unit's agent work together.
"""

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
from adapters.shared.last_launch import settings_of
from adapters.shared.password import PasswordError, from_key_file
from adapters.shared.saved_config import Launch

LAUNCHED = "launched.pid"
"""The PID file of the agent that `weave launch` started, to distinguish it from one that systemd has restarted."""
POLL_S = 0.5
"""How often the unit's state is polled while the agent has not reported yet."""
LOG_LINES = 5


def launch(launch: Launch, key: bytes | None) -> int:
    """Start the unit, and enable it once the agent is ready; return the agent's PID.

    If it does not start, everything is left as it was. Raises: LaunchError, OSError.
    """
    unit.RUNTIME.mkdir(parents=True, exist_ok=True, mode=0o700)
    with saved_config.unit_launch_rollback():
        unsaved = saved_config.write_unit_launch(launch, key)
        try:
            _run_and_wait("start")
        except BaseException:
            unit.systemctl("stop", unit.UNIT)
            raise
    state = unit.state()
    pid = state.pid if state is not None else 0
    write_pid(unit.RUNTIME, LAUNCHED, pid)
    if unsaved:
        # Without its launch file, the unit would start at boot with other options.
        warn(unsaved)
        return pid
    try:
        _systemctl_or_fail("enable", unit.UNIT)
    except LaunchError as error:
        warn(f"the agent is running, but will not start at boot: {error}")
    return pid


def relaunch(launch: Launch, key: bytes | None) -> None:
    """Restart the running unit with another launch and its current key. Raises: LaunchError, OSError.

    The unit's files change only once the agent has started, so systemd falls back to them without our help.
    """
    with saved_config.unit_launch_rollback():
        _run_and_wait("restart", trial=launch._replace(has_key=key is not None))
    if saved_config.take_unit_trial() is not None:
        raise LaunchError("the unit runs an older version of weave than this command; see 'systemctl cat weave'")
    # Unlike the agent, this process cannot be confined by a drop-in file of the unit.
    warn(saved_config.write_unit_launch(launch, key))


def restarted_pid(args: Sequence[str], env: Mapping[str, str], key: bytes | None) -> int | None:
    """If systemd has restarted the agent with these options, wait until it is ready and return its PID."""
    try:
        launch = saved_config.unit_launch()
    except LaunchError:
        return None
    if launch is None or not _is_same(launch, args, env, key) or unit.systemctl("start", unit.UNIT).returncode:
        return None
    state = unit.state()
    if state is None or state.pid in (0, running_pid(unit.RUNTIME, LAUNCHED)):
        return None
    return state.pid


def leave(env: Mapping[str, str], *, keep_launch: bool = False) -> None:
    """Stop and disable the unit, and remove its launch file. Does nothing if the agent is not the unit's."""
    state = unit.find(env)
    if state is None:
        return
    if state.file:
        unit.systemctl("disable", "--now", unit.UNIT)
    if not keep_launch:
        saved_config.remove_unit_launch()


def is_installed(env: Mapping[str, str]) -> bool:
    """Return whether the unit is installed, and applies to the agent for this environment."""
    state = unit.find(env)
    return state is not None and bool(state.file)


def runs(pid: int) -> bool:
    """Return whether an agent is that of the unit."""
    state = unit.find(os.environ)
    return state is not None and state.pid == pid


def restart_unit() -> None:
    """Restart the unit, and wait until its agent is ready. Raises: LaunchError."""
    _systemctl_or_fail("restart", unit.UNIT)


def restart(pid: int) -> None:
    """Restart the unit of a running agent, and wait until the new one is ready. Raises: LaunchError."""
    # The unit may have another name.
    group = next(
        (line for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines() if line.endswith(".service")), unit.UNIT
    )
    _systemctl_or_fail("restart", group.rpartition("/")[2])


# Helpers.


def _run_and_wait(verb: str, *, trial: Launch | None = None) -> None:
    """Start or restart the unit, and wait until its agent is ready. Raises: LaunchError, OSError."""
    pipe = unit.RUNTIME / unit.ANSWER
    pipe.unlink(missing_ok=True)
    saved_config.write_unit_trial(trial)
    os.mkfifo(pipe, 0o600)
    read_fd = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    try:
        # An interactive launch should not wait for the units that are needed only during boot.
        _systemctl_or_fail(verb, "--no-block", "--job-mode=ignore-requirements", unit.UNIT)
        _wait_until_ready(read_fd)
    finally:
        os.close(read_fd)
        pipe.unlink(missing_ok=True)


def _systemctl_or_fail(*args: str) -> None:
    result = unit.systemctl(*args)
    if result.returncode:
        raise LaunchError(result.stderr.strip() or f"systemctl {args[0]} {unit.UNIT} has failed")


def _wait_until_ready(read_fd: int) -> None:
    """Wait until the agent reports that it is ready. Raises: LaunchError with its error."""
    received, is_finished = b"", False
    begin_s, progress = time.monotonic(), Progress(lambda: _log(1))
    next_poll_s = begin_s + POLL_S
    while time.monotonic() - begin_s < daemon.READY_TIMEOUT_S:
        # The report of an agent that has exited is still in the pipe.
        if select.select([read_fd], [], [], 0 if is_finished else 0.1)[0]:
            data = os.read(read_fd, 65_536)
            received += data
            if data:
                continue
            is_finished = True
        if is_finished:
            break
        if time.monotonic() > next_poll_s:
            state, next_poll_s = unit.state(), time.monotonic() + POLL_S
            is_finished = state is None or state.is_inactive
        progress.report_if_slow()
    report = received.decode(errors="replace").strip()
    if is_finished and is_ready(report):
        return
    if not is_finished:
        report = f"the agent was not ready within {daemon.READY_TIMEOUT_S:.0f} seconds"
    raise LaunchError(
        report
        or f"The weave agent has died. Consult its log for further details: journalctl -u weave\n{_log(LOG_LINES)}"
    )


def _log(lines: int) -> str:
    args = ("journalctl", f"--unit={unit.UNIT}", f"--lines={lines}", "--output=cat", "--no-pager", "--quiet")
    try:
        return subprocess.run(args, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout.strip()
    except OSError:
        return ""


def _is_same(launch: Launch, args: Sequence[str], env: Mapping[str, str], key: bytes | None) -> bool:
    """Return whether a `weave launch` would start the same agent as the unit's launch."""
    try:
        wanted = settings_of([*launch.found, *args], env)
        current = settings_of([*launch.found, *launch.words], launch.variables)
        current_key = from_key_file(str(saved_config.unit_key_file())) if launch.has_key else None
    except Failure, PasswordError:
        return False
    if wanted.config.resume:
        # A restarted agent has resumed already.
        wanted, current = (
            replace(settings, config=replace(settings.config, resume=False, targets=(), may_give_way=False))
            for settings in (wanted, current)
        )
    elif launch.resume:
        return False
    return wanted == current and key == current_key
