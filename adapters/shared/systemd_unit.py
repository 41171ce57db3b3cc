"""The systemd unit `weave`: its state, and how to install it.

`weave launch` writes its options to a file (`saved_config.py`), starts the unit, and enables it once the agent works.
The options in `/etc/default/weave` come before those in that file, and apply to every launch.

The agent reports to `weave launch` through a named pipe. An agent that finds no pipe was restarted by systemd, and
resumes with the peers that `weave connect` and `weave forget` have left.

Only the host's own agent belongs to the unit. A launch in another network namespace or with its own runtime directory
leaves systemd alone, and so does everything that runs inside the unit, such as its `ExecStop`.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from adapters.shared import defaults_file
from core.defaults import RUNTIME_DIRECTORY

UNIT = "weave.service"
PRESET = "50-weave.preset"
RUNTIME = Path(RUNTIME_DIRECTORY)
ANSWER = "launch.answer"
"""The named pipe, in the runtime directory."""
MANAGER = Path("/run/systemd/system")
"""It exists where systemd runs the host. Source: sd_booted(3)."""
SHIPPED = (
    Path(__file__).parents[2] / "packaging" / UNIT,
    Path(sys.prefix) / "lib/systemd/system" / UNIT,
    Path("/usr/lib/systemd/system") / UNIT,
)
"""Where the unit's file may be that belongs to this program: a checkout, an environment of Python, a package."""
SEARCHED = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
"""Where systemd looks for the command of a unit."""
OWN_COMMAND = re.compile(r"argv\[\]=\S*weave agent\b")


class Unit(NamedTuple):
    """What systemd says of the unit."""

    file: str
    """Where it is; empty if it is not installed."""
    is_enabled: bool
    is_starting: bool
    """Its agent will soon be there."""
    is_over: bool
    """There is no agent, and none starts at this moment."""
    pid: int
    """The agent's; 0 for none."""


def find(env: Mapping[str, str]) -> Unit | None:
    """Return the unit if the agent that this environment means belongs to it; None if systemd is to be left alone."""
    if env.get("WEAVE_RUNTIME_DIR") or not MANAGER.is_dir() or is_inside():
        return None
    with contextlib.suppress(OSError):
        if os.path.samefile("/proc/1/ns/net", "/proc/self/ns/net"):
            return state()
    return None


def install_commands() -> list[str]:
    """Return the commands that make systemd know the unit."""
    file = next((path for path in SHIPPED if path.exists()), SHIPPED[0])
    weave = Path(sys.executable).with_name("weave")
    lacks_command = shutil.which("weave", path=SEARCHED) is None
    commands = [f"ln -s {weave} /usr/local/bin/"] if lacks_command else []
    presets = (file.with_name(PRESET), file.parent.with_name("system-preset") / PRESET)
    commands += [f"install -D -m 644 -t /etc/systemd/system-preset {path}" for path in presets if path.exists()]
    # A link would be removed when the unit is disabled.
    return [*commands, f"cp {file} /etc/systemd/system/"]


def update_command(found: Unit) -> str:
    """Return the command that lets systemd take the unit's file of this version; empty if it does."""
    own = next((path for path in SHIPPED if path.exists()), None)
    if own is None or not found.file or own.read_bytes() == Path(found.file).read_bytes():
        return ""
    return f"rm {found.file}" if own == SHIPPED[-1] else f"cp {own} {found.file}"


def has_other_environment() -> bool:
    """Return whether the unit was customised so that a password may come from elsewhere than `/etc/default/weave`."""
    lines = systemctl("show", "--property=Environment,EnvironmentFiles,ExecStart", UNIT).stdout.splitlines()
    files = [line.partition("=")[2].split()[:1] for line in lines if line.startswith("EnvironmentFiles=")]
    has_variables = any(line.startswith("Environment=") and "WEAVE_" in line for line in lines)
    is_shipped_command = any("weave agent $WEAVE_ARGS ;" in line for line in lines)
    return files != [[str(defaults_file.FILE)]] or has_variables or not is_shipped_command


def is_inside() -> bool:
    """Say whether this process is one of the unit's."""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    return any(line.endswith(f"/{UNIT}") for line in lines)


def state() -> Unit | None:
    """Ask systemd; None if it has somebody else's unit of this name, or one that was switched off for good."""
    properties = "LoadState,FragmentPath,UnitFileState,ActiveState,SubState,Job,MainPID,ExecStart"
    done = systemctl("show", f"--property={properties}", UNIT)
    told = dict(line.partition("=")[::2] for line in done.stdout.splitlines())
    state, is_there = told.get("ActiveState", ""), told.get("LoadState") == "loaded"
    if told.get("LoadState") != "not-found" and not (is_there and OWN_COMMAND.search(told.get("ExecStart", ""))):
        return None
    is_pausing = told.get("SubState") == "auto-restart"
    is_down, has_job = state in ("inactive", "failed"), told.get("Job", "0") not in ("", "0")
    return Unit(
        file=told.get("FragmentPath", "") if is_there else "",
        is_enabled=told.get("UnitFileState", "").startswith("enabled"),
        is_starting=(state == "activating" and not is_pausing) or (is_down and has_job),
        is_over=is_pausing or (is_down and not has_job),
        pid=int(told.get("MainPID") or 0),
    )


def systemctl(*words: str) -> subprocess.CompletedProcess[str]:
    """Run `systemctl`; where there is none, the status is 127."""
    try:
        return subprocess.run(("systemctl", *words), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    except OSError as error:
        return subprocess.CompletedProcess(words, 127, "", f"systemctl: {error.strerror}")
