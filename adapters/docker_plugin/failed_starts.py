"""Starts the containers on our networks that Docker failed to start while the agent was away.

A restart policy gives up after a start that fails. Docker then leaves the container `exited` with a `State.Error`,
which the next successful start clears. Source: moby, daemon/start.go and container/state.go.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_plugin.networks import Networks
from adapters.shared.docker.client import Docker, DockerError, Missing
from core.log_level import LogLevel, WriteLog

POLICIES = ("always", "unless-stopped", "on-failure")
CONTAINER_FILE = "containers/{}/config.v2.json"
"""Path of Docker's own description of a container, below the data directory of the daemon."""


async def start_failed(docker: Docker, networks: Networks, note: WriteLog) -> bool:
    """Try each of them once; return whether all have started. Raises: DockerError."""
    failed = list(filter(None, await asyncio.gather(*(_if_failed(docker, one) for one in await docker.exited()))))
    ours = [found for found in failed if await _is_on_ours(docker, networks, found)]
    # A container that uses the network of another one has failed with it.
    modes = [f"container:{name}" for found in ours for name in (found["Id"], found["Name"].removeprefix("/"))]
    is_all = True
    for found in (*ours, *(found for found in failed if found["HostConfig"].get("NetworkMode") in modes)):
        name = found["Name"].removeprefix("/")
        try:
            await docker.start(found["Id"])
            note(LogLevel.INFO, f"started container {name}, which Docker had failed to start")
        except DockerError as error:
            note(LogLevel.WARNING, f"cannot start container {name}: {error}")
            is_all = False
    return is_all


async def stored_description(docker: Docker, container: str) -> Mapping[str, Any]:
    """Return Docker's file about a container; nothing if it cannot be seen from here. Raises: DockerError."""
    path = Path(await docker.directory()) / CONTAINER_FILE.format(container)
    try:
        found = json.loads(await asyncio.to_thread(path.read_bytes))
    except (OSError, ValueError):
        return {}
    return found if isinstance(found, dict) else {}


async def _if_failed(docker: Docker, container: str) -> Mapping[str, Any] | None:
    try:
        found = await docker.container(container)
    except Missing:
        return None
    if not found["State"].get("Error") or (found["HostConfig"].get("RestartPolicy") or {}).get("Name") not in POLICIES:
        return None
    # The API does not show this.
    return None if (await stored_description(docker, container)).get("HasBeenManuallyStopped") else found


async def _is_on_ours(docker: Docker, networks: Networks, found: Mapping[str, Any]) -> bool:
    for name in (found.get("NetworkSettings") or {}).get("Networks") or ():
        network = await docker.network(name) or {}
        if network.get("Driver") == "weavemesh" or networks.multicast(str(network.get("Id"))) is not None:
            return True
    return False
