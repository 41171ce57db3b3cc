"""Lets the tests run another Docker than Debian's: `WEAVE_DOCKER_DIR` names a directory with its programs.

The directory needs `dockerd`, which may be a script that adds options. Programs that it lacks, such as `runc`, remain
those of each test host. Hosts with their own file system mount it, so it must not contain links to other directories.
"""

import os
import shlex
from pathlib import Path

VARIABLE = "WEAVE_DOCKER_DIR"
DIRECTORY = Path(os.environ[VARIABLE]).resolve() if os.environ.get(VARIABLE) else None


def put_on_path() -> None:
    """Make this process and its children prefer the directory's programs. Raises: FileNotFoundError."""
    if DIRECTORY is None:
        return
    if not os.access(DIRECTORY / "dockerd", os.X_OK):
        raise FileNotFoundError(f"{VARIABLE} is {DIRECTORY}, which has no program 'dockerd'")
    os.environ["PATH"] = f"{DIRECTORY}{os.pathsep}{os.environ['PATH']}"


def mount_command(root: str = "") -> str:
    """Return a shell command that does the same for a host whose search path begins with /usr/local/sbin."""
    if DIRECTORY is None:
        return ":"
    target = f"{root}/usr/local/sbin"
    return f"mkdir -p {target}; mount --bind -o ro {shlex.quote(str(DIRECTORY))} {target}"
