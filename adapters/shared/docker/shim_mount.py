"""Checks that containers can execute the shim of the Docker proxy, for `weave launch` and `weave doctor`.

They mount it from the data directory, and a bind mount inherits `noexec`. Only some runtimes, such as runc 1.1, clear
that flag when they make the mount read-only.
"""

import os
from pathlib import Path

from adapters.shared.options.docker_proxy import ProxyOptions

NOEXEC_ADVICE = (
    "move the data directory to a file system without noexec: run 'weave stop', copy it with 'cp -a', and run 'weave "
    "launch --resume --data-dir NEW' with your other options. Or use --net=weave, and run 'weave set --proxy=false'"
)


def noexec_problem(options: ProxyOptions | None) -> str:
    """Return why containers may not start through the proxy; empty if they will, or if there is no proxy."""
    if options is None or not options.listen:
        return ""
    shim = Path(options.shim)
    for directory in (shim, *shim.parents):
        try:
            is_executable = not os.statvfs(directory).f_flag & os.ST_NOEXEC
        except OSError:
            # It does not exist yet, or only root may enter its parent.
            continue
        text = f"{shim} is on a file system that is mounted with noexec"
        return "" if is_executable else f"{text}, so containers of the Docker proxy can fail with 'permission denied'"
    return ""
