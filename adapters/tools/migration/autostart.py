"""Stops Weave Net from starting at boot on a host that migrates to weavenet. `restore` undoes the changes.

A host that was set up according to Weave Net's manual has a script `/usr/local/bin/weave` and a systemd unit
`weave.service`. These would shadow weavenet's command and unit, which have the same names, so this module disables the
old unit, renames both files, and leaves a link to weavenet's command. Each change is recorded before it is made.
"""

import os
import shutil
import sys
from pathlib import Path

from adapters.shared import systemd_unit
from adapters.shared.command_line import Failure
from adapters.shared.systemd_unit import UNIT
from adapters.shared.weave_net.programs import run
from adapters.tools.migration import units
from adapters.tools.migration.host import log
from adapters.tools.migration.router import Router
from adapters.tools.migration.state import State

OLD_UNIT = units.DIRECTORY / UNIT
INSTALLED_UNIT = Path("/usr/local/lib/systemd/system", UNIT)
"""Unlike the usual place for a unit that is installed by hand, this one leaves Weave Net's unit in force."""
SCRIPT_COMMAND = Path("/usr/local/lib/weavenet/weave")
"""The link to the current version that the install script maintains."""
SCRIPT_MARK = b"\nSCRIPT_VERSION="
"""The scripts of Weaveworks and of the maintained fork both have this line."""
SCRIPT_HEAD_SIZE = 4096


def has_old_unit() -> bool:
    """Return whether the user has a unit for Weave Net under the name of ours."""
    is_there = systemd_unit.MANAGER.exists() and OLD_UNIT.is_file()
    return is_there and "weave agent" not in OLD_UNIT.read_text(errors="replace")


def old_scripts() -> list[Path]:
    """Return the copies of Weave Net's script that are called `weave` and are on the search path."""
    directories = [*os.get_exec_path(), *systemd_unit.SEARCHED.split(":")]
    candidates = dict.fromkeys(Path(os.path.realpath(directory), "weave") for directory in directories)
    return [path for path in candidates if _is_old_script(path)]


def own_command() -> Path:
    """Return the path of weavenet's command."""
    command = Path(sys.executable).with_name("weave")
    return SCRIPT_COMMAND if command.is_relative_to(SCRIPT_COMMAND.parent) and SCRIPT_COMMAND.exists() else command


def why_no_start_at_boot() -> str:
    """Return why systemd would not start the agent at boot, and what to do; empty if it would. Raises: OSError."""
    if not systemd_unit.MANAGER.exists():
        return "this host does not run systemd. Let its init system run 'weave launch --resume'"
    if os.environ.get("WEAVE_RUNTIME_DIR"):
        return "the systemd unit is not used with WEAVE_RUNTIME_DIR"
    directories = systemd_unit.systemctl("show", "--property=UnitPath", "--value").stdout.split()
    files = (Path(directory, UNIT) for directory in directories)
    commands = []
    if not any(file.is_file() and "weave agent" in file.read_text(errors="replace") for file in files):
        shipped = next((path for path in systemd_unit.SHIPPED if path.exists()), systemd_unit.SHIPPED[0])
        commands += [f"install -D -m 644 {shipped} {INSTALLED_UNIT}", "systemctl daemon-reload"]
    # Weave Net's script will be replaced by a link.
    if shutil.which("weave", path=systemd_unit.SEARCHED) is None:
        commands.append(f"ln -s {own_command()} /usr/local/bin/weave")
    return f"run '{' && '.join(commands)}'" if commands else ""


def retire(state: State) -> None:
    """Disable the user's units without stopping the router, and replace unit and script. Raises: Failure, OSError."""
    for name in units.other_launchers():
        state.disabled_units += [name] if units.is_enabled(name) else []
        state.save()
        units.disable(name)
        log(f"Disabled {name}")
    if has_old_unit():
        state.was_unit_enabled |= units.is_enabled(UNIT)
        state.save()
        units.disable(UNIT)
        for path in filter(Path.exists, (Path(f"{OLD_UNIT}.d"), OLD_UNIT)):
            _rename(state, path, path.with_name(f"{path.name}.weave-net"))
        run("systemctl", "daemon-reload")
    for path in old_scripts():
        _rename(state, path, path.with_name("weave-net"))
    for path in (Path(old) for old, _ in state.renamed if Path(old).name == "weave" and not os.path.lexists(old)):
        # Units and scripts call it by this path.
        path.symlink_to(own_command())


def restore(state: State, router: Router) -> None:
    """Let the running Weave Net start at boot and with Docker, as it did before. Raises: as `retire`, DockerError."""
    router.set_restart_policy(state.restart_policy)
    for old, new in state.renamed:
        if os.path.lexists(new):
            os.replace(new, old)
            log(f"Restored {old}")
    if has_old_unit():
        run("systemctl", "daemon-reload")
    for name in (*([UNIT] if state.was_unit_enabled and has_old_unit() else ()), *state.disabled_units):
        try:
            units.enable(name)
        except (Failure, OSError) as error:
            log(f"WARNING: Weave Net may not restart with Docker until 'systemctl restart {name}': {error}")


def _rename(state: State, old: Path, new: Path) -> None:
    state.renamed.append([str(old), str(new)])
    state.save()
    old.replace(new)
    log(f"Renamed {old} to {new}")


def _is_old_script(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            head = file.read(SCRIPT_HEAD_SIZE)
    except OSError:
        return False
    return head.startswith(b"#!/bin/sh") and SCRIPT_MARK in head
