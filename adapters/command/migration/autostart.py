"""Stops Weave Net from starting at boot on a host that migrates to weavenet. `restore` undoes the changes.

A host that was set up according to Weave Net's manual has a script `/usr/local/bin/weave` and a systemd unit
`weave.service`. These would shadow weavenet's command and unit, which have the same names, so this module disables the
old unit and renames both files. Each change is recorded before it is made.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from adapters.command.migration.host import log
from adapters.command.migration.router import Router
from adapters.command.migration.state import State
from adapters.shared import systemd_unit
from adapters.shared.systemd_unit import UNIT
from adapters.shared.weave_net.programs import run

OLD_UNIT = Path("/etc/systemd/system", UNIT)
OVERRIDE = Path(f"{OLD_UNIT}.d", "zz-weave-import.conf")
QUIET_STOP = "[Service]\nExecStop=\nExecStopPost=\nKillSignal=SIGKILL\n"
"""The unit's `weave stop` would stop the router, and so would a SIGTERM that its `docker attach` passes on."""
SCRIPT_MARK = b"weaveworks"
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


def retire(state: State) -> None:
    """Disable the user's unit without stopping the router, and rename unit and script. Raises: Failure, OSError."""
    if has_old_unit():
        state.was_unit_enabled |= systemd_unit.systemctl("is-enabled", UNIT).returncode == 0
        state.save()
        _stop_old_unit()
        for path in filter(Path.exists, (Path(f"{OLD_UNIT}.d"), OLD_UNIT)):
            _rename(state, path, path.with_name(f"{path.name}.weave-net"))
        run("systemctl", "daemon-reload")
    for path in old_scripts():
        _rename(state, path, path.with_name("weave-net"))
        log("If your shell cannot find 'weave' now, run 'hash -r'")


def restore(state: State, router: Router) -> None:
    """Let Weave Net start at boot as it did before. Raises: Failure, DockerError, OSError."""
    router.set_restart_policy(state.restart_policy)
    for old, new in state.renamed:
        if os.path.lexists(new):
            os.replace(new, old)
            log(f"Restored {old}")
    if has_old_unit():
        run("systemctl", "daemon-reload")
        if state.was_unit_enabled:
            run("systemctl", "enable", UNIT)


def _stop_old_unit() -> None:
    OVERRIDE.parent.mkdir(parents=True, exist_ok=True)
    OVERRIDE.write_text(QUIET_STOP)
    try:
        run("systemctl", "disable", UNIT)
        run("systemctl", "daemon-reload")
        # Units of containers may require it, and must keep running.
        run("systemctl", "stop", "--job-mode=ignore-dependencies", UNIT)
        systemd_unit.systemctl("reset-failed", UNIT)
    finally:
        OVERRIDE.unlink()
        with contextlib.suppress(OSError):
            OVERRIDE.parent.rmdir()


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
    return head.startswith(b"#!/bin/sh") and SCRIPT_MARK in head and b"SCRIPT_VERSION=" in head
