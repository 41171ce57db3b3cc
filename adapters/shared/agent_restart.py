"""Lets a command wait for an agent that is just starting, as after a restart by Docker or systemd.

`agent_client.send_request` imports this module only when no agent listens. If no agent is starting, it does not wait.
"""

import json
import os
from pathlib import Path
from time import monotonic
from urllib.parse import quote

from adapters.shared import systemd_unit
from adapters.shared.agent_process import MARKER, running_pid
from adapters.shared.docker.api_version import exchange_with_docker
from adapters.shared.docker.socket_activation import SocketHolders
from adapters.shared.http_client import exchange
from adapters.shared.polling import polls

POLL_S = 0.1
QUERY_TIMEOUT_S = 2.0
BETWEEN_RUNS_S = 1.0
"""How long Docker may report a container as exited in the middle of `docker restart`."""
NOT_READY = 503


def wait_for_start(control: Path, limit_s: float) -> bool:
    """Wait until a starting agent is ready, for at most `limit_s`; return whether it accepts connections."""
    runtime, seen_starting_s = control.parent, monotonic()
    grace_s = BETWEEN_RUNS_S if os.path.exists(runtime / MARKER) else 0.0
    for _ in polls(limit_s, POLL_S):
        if (status := _readiness(control)) not in (None, NOT_READY):
            break
        if status is not None or _is_starting(runtime):
            seen_starting_s = monotonic()
        elif monotonic() - seen_starting_s >= grace_s:
            break
    return status is not None


def _readiness(control: Path) -> int | None:
    """Return the HTTP status of `/readyz`; None if no agent responds."""
    try:
        return exchange(f"unix://{control}", "GET", "/readyz", timeout_s=QUERY_TIMEOUT_S)[0]
    except OSError:
        return None


def _is_starting(runtime: Path) -> bool:
    return running_pid(runtime) is not None or _is_container_up(runtime) or _is_unit_starting(runtime)


def _is_container_up(runtime: Path) -> bool:
    """Return whether Docker runs or restarts the agent's container."""
    try:
        marker = json.loads((runtime / MARKER).read_text())
        if SocketHolders(marker["docker"]).is_daemon_stopped():
            return False
        path = f"/containers/{quote(marker['name'], safe='')}/json"
        _, body = exchange_with_docker(f"unix://{marker['docker']}", "GET", path, timeout_s=QUERY_TIMEOUT_S)
        return json.loads(body)["State"]["Status"] in ("running", "restarting")
    except TimeoutError:
        # Docker does not describe a container while it starts it.
        return True
    except OSError, ValueError, LookupError, TypeError:
        return False


def _is_unit_starting(runtime: Path) -> bool:
    """Return whether systemd is starting the unit, or pausing before it does."""
    unit = systemd_unit.find(os.environ) if runtime == systemd_unit.RUNTIME else None
    if unit is None:
        return False
    state = systemd_unit.systemctl("is-active", systemd_unit.UNIT).stdout.strip()
    return unit.is_starting or state in ("activating", "deactivating")
