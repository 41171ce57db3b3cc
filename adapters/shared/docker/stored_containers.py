"""Identifies and describes containers without Docker's API, which does not respond while the daemon starts them.

Docker keeps two files for each container in its data directory. Source: moby, container/container.go.
"""

import json
import os
import re
from pathlib import Path

from adapters.shared.docker.container import DockerContainer, parse_container

CONTAINER_ID = re.compile("[0-9a-f]{64}")


def container_in(netns: str, directory: str) -> DockerContainer | None:
    """Return the container that owns a network namespace; None while no process of it is inside. Blocks.

    The name of a process's cgroup contains the ID of its container. The newest processes are tried first.
    """
    try:
        namespace = os.stat(netns)
    except OSError:
        return None
    for pid in sorted((int(name) for name in os.listdir("/proc") if name.isdecimal()), reverse=True):
        try:
            if not os.path.samestat(os.stat(f"/proc/{pid}/ns/net"), namespace):
                continue
            groups = Path(f"/proc/{pid}/cgroup").read_text("utf-8", "replace")
        except OSError:
            # The process has exited.
            continue
        for identity in dict.fromkeys(CONTAINER_ID.findall(groups)):
            container = stored_container(directory, identity)
            if container is not None and not container.shares_network:
                return container
    return None


def stored_containers(directory: str) -> list[DockerContainer]:
    """Return all containers whose files can be read. Blocks."""
    paths = Path(directory).glob("containers/*") if os.access(f"{directory}/containers", os.R_OK) else ()
    return list(filter(None, (stored_container(directory, path.name) for path in paths)))


def stored_container(directory: str, identity: str) -> DockerContainer | None:
    """Return a container; None if its files cannot be read. Blocks."""
    files = Path(directory, "containers", identity)
    try:
        config, host = (json.loads((files / name).read_bytes()) for name in ("config.v2.json", "hostconfig.json"))
        return parse_container({**config, "Id": identity, "HostConfig": {**host}})
    except OSError, ValueError, TypeError:
        return None
