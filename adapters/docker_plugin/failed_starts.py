"""Starts containers on our networks that Docker failed to start while the agent was down.

A restart policy gives up after a failed start. Docker then leaves the container `exited` with a `State.Error`, which
the next successful start clears. Source: moby, daemon/start.go and container/state.go.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from adapters.docker_plugin.networks import Networks
from adapters.shared.docker.client import Docker, DockerError, Missing
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.networks import is_ours
from core.log_level import LogLevel, WriteLog

POLICIES = ("always", "unless-stopped", "on-failure")
CONTAINER_FILE = "containers/{}/config.v2.json"
"""The path of a container's on-disk configuration, relative to the daemon's data directory."""


async def start_failed(docker: Docker, networks: Networks, log: WriteLog) -> bool:
    """Try once to start each such container; return whether all have started. Raises: DockerError."""
    failed = list(filter(None, await asyncio.gather(*(_if_failed(docker, ident) for ident in await docker.exited()))))
    ours = [inspected for inspected in failed if await _is_on_ours(docker, networks, inspected)]
    # A container that shares another one's network namespace has failed along with it.
    modes = [f"container:{name}" for inspected in ours for name in (inspected.id, inspected.name)]
    all_started = True
    for inspected in (*ours, *(inspected for inspected in failed if inspected.network_mode in modes)):
        name = inspected.name
        try:
            await docker.start(inspected.id)
            log(LogLevel.INFO, f"started container {name}, which Docker had failed to start")
        except DockerError as error:
            log(LogLevel.WARNING, f"cannot start container {name}: {error}")
            all_started = False
    return all_started


async def _stored_description(docker: Docker, container: str) -> Mapping[str, Any]:
    """Return a container's on-disk configuration; empty if it is inaccessible. Raises: DockerError."""
    path = Path(await docker.directory()) / CONTAINER_FILE.format(container)
    try:
        config = json.loads(await asyncio.to_thread(path.read_bytes))
    except (OSError, ValueError):
        return {}
    return config if isinstance(config, dict) else {}


async def _if_failed(docker: Docker, container: str) -> DockerContainer | None:
    try:
        inspected = await docker.container(container)
    except Missing:
        return None
    if not inspected.state.error or inspected.restart_policy not in POLICIES:
        return None
    # The API does not show this.
    return None if (await _stored_description(docker, container)).get("HasBeenManuallyStopped") else inspected


async def _is_on_ours(docker: Docker, networks: Networks, inspected: DockerContainer) -> bool:
    for name in inspected.networks:
        network = await docker.network(name) or {}
        # The managed plugin does not know its own name in Docker.
        if is_ours(network) or networks.multicast(str(network.get("Id"))) is not None:
            return True
    return False
