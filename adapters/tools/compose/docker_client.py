"""Reads the Docker client's settings, because starting that client costs as much CPU time as Compose's own work.

Whatever is not the plain case is left to the client. Source: docker/cli, cli-plugins/manager/ and cli/command/cli.go.
"""

import json
import os
from pathlib import Path

from adapters.tools.compose.config import Fields

SYSTEM_PLUGINS = tuple(
    f"{prefix}/docker/cli-plugins" for prefix in ("/usr/local/lib", "/usr/local/libexec", "/usr/lib", "/usr/libexec")
)
"""In the client's order of preference, after the user's own directories."""
ELF = b"\x7fELF"


def compose_plugin() -> str | None:
    """Return the program that `docker compose` runs; None if only the client can tell."""
    settings = _settings()
    if settings is None or settings.get("cliPluginsExtraDirs"):
        return None
    directories = (_directory() / "cli-plugins", *map(Path, SYSTEM_PLUGINS))
    candidates = (directory / "docker-compose" for directory in directories)
    return next((str(path.absolute()) for path in candidates if os.path.lexists(path)), None)


def has_default_context() -> bool:
    """Return whether the client is known to use the default socket, unless DOCKER_HOST is set."""
    settings = _settings()
    return settings is not None and not (os.environ.get("DOCKER_CONTEXT") or settings.get("currentContext"))


def _directory() -> Path:
    return Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))


def _settings() -> Fields | None:
    """Return the client's configuration; None if it is unreadable, or if `docker` may not read it."""
    try:
        if not _is_plain_client():
            return None
        file = _directory() / "config.json"
        settings = json.loads(file.read_bytes()) if file.exists() else {}
    except OSError, ValueError:
        # The client reports that.
        return None
    return settings if isinstance(settings, dict) else None


def _is_plain_client() -> bool:
    """A wrapper script, a snap or a link to Podman has its own rules. Raises: OSError."""
    candidates = (Path(directory, "docker") for directory in os.get_exec_path())
    program = next((path for path in candidates if os.path.isfile(path) and os.access(path, os.X_OK)), None)
    if program is None or program.resolve().name != "docker":
        return False
    with program.open("rb") as file:
        return file.read(len(ELF)) == ELF
