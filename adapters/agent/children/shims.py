"""Installs the shims of the Docker API proxy.

A shim is a program that containers mount as their entrypoint. It delays their start until their interface is ready.
"""

import os
from pathlib import Path

from adapters.shared.atomic_file import atomic_write
from adapters.shared.docker.proxy import MOUNT, NO_WAIT, SHIM_KINDS, ProxyError

SHIMS = Path(__file__).parents[2] / "shared/docker/shim"
MODE = 0o755


def install_shims(directory: Path, *, is_waiting: bool) -> None:
    """Copy the shims to the directory from which containers mount them. Raises: ProxyError.

    Without `is_waiting`, install a variant that does not wait for the network.
    """
    machine = os.uname().machine
    for kind in SHIM_KINDS:
        source = SHIMS / f"{kind if is_waiting else NO_WAIT}-{machine}"
        target = directory / kind / MOUNT.lstrip("/")
        if not source.is_file():
            raise ProxyError(f"no shim is available for {machine}: build one with adapters/shared/docker/shim/build.sh")
        try:
            target.parent.mkdir(parents=True, exist_ok=True)
            # Containers mount this directory, and any of their users must get through it, whatever the agent's umask.
            if target.parent.stat().st_mode & MODE != MODE:
                target.parent.chmod(MODE)
            # Containers may be running the mounted file, so replace it atomically, and only if it has changed.
            if not target.exists() or target.read_bytes() != source.read_bytes():
                atomic_write(target, source.read_bytes(), MODE)
        except OSError as error:
            raise ProxyError(f"{target}: {error.strerror}") from error
