"""Queries the state of the systemd unit `weave`, and returns the shell commands that install or update the unit.

If the unit is installed, `weave launch` starts the agent through it:

1. The command saves its options in a file (`saved_config.py`), and starts the unit.
2. The agent takes the options in `/etc/default/weave`, which apply to every launch, followed by the saved options.
3. The agent reports through a named pipe that it is ready, and the command then enables the unit.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from adapters.shared import etc_default_weave
from core.defaults import RUNTIME_DIRECTORY

UNIT = "weave.service"
PRESET = "50-weave.preset"
RUNTIME = Path(RUNTIME_DIRECTORY)
ANSWER = "launch.answer"
"""The named pipe on which the agent reports to `weave launch`, in the runtime directory.

If the agent finds no pipe, systemd has restarted it and no command is waiting. The agent then resumes with its saved
peers, including the changes made by `weave connect` and `weave forget`.
"""
MANAGER = Path("/run/systemd/system")
"""This exists if the host was booted with systemd. Source: sd_booted(3)."""
SHIPPED = (
    Path(__file__).parents[2] / "packaging" / UNIT,
    Path(sys.prefix) / "lib/systemd/system" / UNIT,
    Path("/usr/lib/systemd/system") / UNIT,
)
"""Where this version's unit file may be: in a checkout, a Python environment or a package."""
SEARCHED = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
"""systemd's search path for executables."""
OWN_COMMAND = re.compile(r"argv\[\]=\S*weave agent\b")


class Unit(NamedTuple):
    """The unit's state according to systemd."""

    file: str
    """The unit file; empty if it is not installed."""
    is_enabled: bool
    is_starting: bool
    """The unit is activating, or has a start job queued."""
    is_inactive: bool
    """No agent is running or starting."""
    pid: int
    """The main PID; 0 for none."""


def find(env: Mapping[str, str]) -> Unit | None:
    """Return the unit if it manages the agent for this environment; None if systemd must not be used.

    The unit runs only the host's main agent. A launch in another network namespace, or with its own runtime directory,
    does not use systemd. Neither does a `weave` command that runs inside the unit, such as the unit's `ExecStop`.
    """
    if env.get("WEAVE_RUNTIME_DIR") or not MANAGER.is_dir() or is_inside():
        return None
    with contextlib.suppress(OSError):
        if os.path.samefile("/proc/1/ns/net", "/proc/self/ns/net"):
            return state()
    return None


def install_commands() -> list[str]:
    """Return the commands that install the unit."""
    file = next((path for path in SHIPPED if path.exists()), SHIPPED[0])
    weave = Path(sys.executable).with_name("weave")
    lacks_command = shutil.which("weave", path=SEARCHED) is None
    commands = [f"ln -s {weave} /usr/local/bin/"] if lacks_command else []
    presets = (file.with_name(PRESET), file.parent.with_name("system-preset") / PRESET)
    commands += [f"install -D -m 644 -t /etc/systemd/system-preset {path}" for path in presets if path.exists()]
    # Copy the file, because disabling the unit would remove a symbolic link.
    return [*commands, f"cp {file} /etc/systemd/system/"]


def update_command(unit: Unit) -> str:
    """Return the command that updates the installed unit file to this version; empty if it is up to date."""
    shipped = next((path for path in SHIPPED if path.exists()), None)
    if shipped is None or not unit.file or shipped.read_bytes() == Path(unit.file).read_bytes():
        return ""
    return f"rm {unit.file}" if shipped == SHIPPED[-1] else f"cp {shipped} {unit.file}"


def has_other_environment() -> bool:
    """Return whether the unit was customised so that a password may come from elsewhere than `/etc/default/weave`."""
    lines = systemctl("show", "--property=Environment,EnvironmentFiles,ExecStart", UNIT).stdout.splitlines()
    files = [line.partition("=")[2].split()[:1] for line in lines if line.startswith("EnvironmentFiles=")]
    has_variables = any(line.startswith("Environment=") and "WEAVE_" in line for line in lines)
    is_shipped_command = any("weave agent $WEAVE_ARGS ;" in line for line in lines)
    return files != [[str(etc_default_weave.FILE)]] or has_variables or not is_shipped_command


def is_inside() -> bool:
    """Return whether this process runs in the unit's cgroup."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return any(line.endswith(f"/{UNIT}") for line in lines)


def state() -> Unit | None:
    """Query systemd; return None if the unit is masked, or an unrelated unit has the same name."""
    properties = "LoadState,FragmentPath,UnitFileState,ActiveState,SubState,Job,MainPID,ExecStart"
    result = systemctl("show", f"--property={properties}", UNIT)
    values = dict(line.partition("=")[::2] for line in result.stdout.splitlines())
    state, is_loaded = values.get("ActiveState", ""), values.get("LoadState") == "loaded"
    if values.get("LoadState") != "not-found" and not (is_loaded and OWN_COMMAND.search(values.get("ExecStart", ""))):
        return None
    is_pausing = values.get("SubState") == "auto-restart"
    is_down, has_job = state in ("inactive", "failed"), values.get("Job", "0") not in ("", "0")
    return Unit(
        file=values.get("FragmentPath", "") if is_loaded else "",
        is_enabled=values.get("UnitFileState", "").startswith("enabled"),
        is_starting=(state == "activating" and not is_pausing) or (is_down and has_job),
        is_inactive=is_pausing or (is_down and not has_job),
        pid=int(values.get("MainPID") or 0),
    )


def systemctl(*args: str) -> subprocess.CompletedProcess[str]:
    """Run `systemctl`. If it is not installed, the status is 127."""
    try:
        return subprocess.run(("systemctl", *args), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    except OSError as error:
        return subprocess.CompletedProcess(args, 127, "", f"systemctl: {error.strerror}")
