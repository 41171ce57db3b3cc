"""Finds the user's systemd units that call Weave Net's script, and stops or starts one without affecting the router."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from adapters.shared import systemd_unit
from adapters.shared.systemd_unit import UNIT
from adapters.shared.weave_net.programs import run

DIRECTORY = Path("/etc/systemd/system")
DROP_IN = "zz-weave-import.conf"
QUIET_STOP = "[Service]\nExecStop=\nExecStopPost=\nKillSignal=SIGKILL\n"
"""The unit's `weave stop` would stop the router, and so would a SIGTERM that its `docker attach` passes on."""
QUIET_START = "[Service]\nExecStartPre=\nExecStartPost=\n"
"""The unit's `weave launch` would fail, because the router is running."""
NO_MAIN_PROCESS = "Type=oneshot\nRestart=no\nRemainAfterExit=yes\nExecStart=\nExecStart=/bin/true\n"
CALL = re.compile(
    r"""^Exec\w+\s*=(?:.*[\s/"';(])?[-+!@]*(?<!-net )(?<!-network )weave\s+(?:--local\s+)?([a-z][a-z-]+)""",
    re.MULTILINE,
)
ATTACHES = re.compile(r"^ExecStart\s*=.*docker\s+(attach|wait|logs)\b", re.MULTILINE)
LIFECYCLE = ("launch", "stop", "reset")


def commands_in(text: str) -> list[str]:
    """Return the `weave` commands that a unit file runs, at most one for each line."""
    return CALL.findall(text.replace("\\\n", " "))


def callers() -> dict[str, list[str]]:
    """Return the commands of each unit other than `weave.service` that runs any. Raises: OSError."""
    files = sorted(DIRECTORY.glob("*.service")) if systemd_unit.MANAGER.exists() else []
    commands = {file.name: commands_in(_text_of(file.name)) for file in files if file.name != UNIT and file.is_file()}
    return {name: verbs for name, verbs in commands.items() if verbs}


def other_launchers() -> list[str]:
    """Return the enabled or active units among `callers` that launch or stop Weave Net. Raises: OSError."""
    launchers = (name for name, verbs in callers().items() if set(verbs) & set(LIFECYCLE))
    return [name for name in launchers if is_enabled(name) or not systemd_unit.systemctl("is-active", name).returncode]


def is_enabled(name: str) -> bool:
    """Return whether a unit starts at boot."""
    return systemd_unit.systemctl("is-enabled", name).stdout.startswith("enabled")


def disable(name: str) -> None:
    """Disable and stop a unit, while the router keeps running. Raises: Failure, OSError."""
    with _drop_in(name, QUIET_STOP):
        run("systemctl", "disable", name)
        # Units of containers may require it, and must keep running.
        run("systemctl", "stop", "--job-mode=ignore-dependencies", name)
        systemd_unit.systemctl("reset-failed", name)


def enable(name: str) -> None:
    """Enable a unit, and let it supervise the running router, so that it restarts together with Docker.

    Raises: Failure, OSError.
    """
    with _drop_in(name, QUIET_START + ("" if ATTACHES.search(_text_of(name)) else NO_MAIN_PROCESS)):
        run("systemctl", "enable", name)
        run("systemctl", "start", "--job-mode=ignore-dependencies", name)


def _text_of(name: str) -> str:
    files = (DIRECTORY / name, *sorted((DIRECTORY / f"{name}.d").glob("*.conf")))
    return "\n".join(file.read_text(errors="replace") for file in files if file.name != DROP_IN)


@contextlib.contextmanager
def _drop_in(name: str, text: str) -> Iterator[None]:
    file = DIRECTORY / f"{name}.d" / DROP_IN
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    try:
        run("systemctl", "daemon-reload")
        yield
    finally:
        file.unlink()
        with contextlib.suppress(OSError):
            file.parent.rmdir()
        systemd_unit.systemctl("daemon-reload")
