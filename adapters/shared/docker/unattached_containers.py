"""Finds running Docker containers that are not attached, and explains why and how to attach them.

`weave why`, `weave ls` and `weave doctor` show them. This module uses only the standard library, because the CLI
imports it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from adapters.shared.container_ids import ENDPOINT
from adapters.shared.docker.client import Missing
from adapters.shared.docker.workload import COMPOSE_PROJECT

UNCHANGED = "weave=unchanged"
"""A query parameter that makes the proxy return the unmodified inspect result. The daemon ignores it."""
INSPECTED_MAX = 200
"""The maximum number of unattached containers that are listed, because each needs a request."""


class UnattachedContainer(NamedTuple):
    """A running container without an interface on the network."""

    id: str
    name: str
    why: str
    """Completes "NAME is not on the network: …"."""
    remedy: str
    """The suggested command."""
    is_intended: bool
    """The container is configured for another network, or for none."""


def off_network(get: Callable[[str], Any], attached: Collection[str]) -> list[UnattachedContainer]:  # arbitrary JSON
    """Return the running containers that are not on the network, by name.

    `get` sends a GET request to the daemon. `attached` contains the first field of each line of the agent's `/ps`.
    Containers that share another one's network namespace are omitted. Raises: DockerError.
    """
    unattached = []
    for item in [item for item in get("/containers/json") if not _is_attached(item, attached)][:INSPECTED_MAX]:
        try:
            unattached.append(explain_unattached(get(f"/containers/{item['Id']}/json?{UNCHANGED}"), attached))
        except Missing:
            # It was removed meanwhile.
            continue
    return sorted(filter(None, unattached), key=lambda container: container.name)


def explain_unattached(inspected: Mapping[str, Any], attached: Collection[str]) -> UnattachedContainer | None:
    """Explain why a container is not attached; None if it is attached or stopped. `inspected` is its inspect result."""
    mode = str(inspected["HostConfig"].get("NetworkMode") or "default")
    if not inspected["State"]["Pid"] or mode.startswith("container:") or _is_attached(inspected, attached):
        return None
    name = str(inspected["Name"]).removeprefix("/")
    return UnattachedContainer(str(inspected["Id"]), name, *_reason(name, mode, inspected["Config"]))


def _reason(name: str, mode: str, config: Mapping[str, Any]) -> tuple[str, str, bool]:
    attach = f"run 'weave attach {name}'"
    if mode == "host":
        return "it uses the host's network", "run 'weave expose' to put the host on the network", True
    if "WEAVE_CIDR=none" in (config.get("Env") or ()):
        return "it was created with WEAVE_CIDR=none", attach, True
    if mode not in ("default", "bridge", "none"):
        if COMPOSE_PROJECT in (config.get("Labels") or {}):
            attach += ", or give its service 'network_mode: bridge' and start it after 'eval $(weave env)'"
        return f"it is on Docker's network {mode}, which weavenet does not manage", attach, True
    if (config.get("Entrypoint") or ())[:1] == ["/w/w"]:
        return "it is waiting for an address, or was detached", f"see 'weave status ipam', or {attach}", False
    if mode == "none":
        return "it was created with --net=none and without the proxy", attach, True
    why = "it was created without the proxy (sudo, cron and new shells lack the DOCKER_HOST of 'weave env')"
    return why, f"{attach}; 'weave set --all-containers' attaches all such containers", False


def _is_attached(inspected: Mapping[str, Any], attached: Collection[str]) -> bool:
    networks = (inspected.get("NetworkSettings") or {}).get("Networks") or {}
    endpoints = (f"{ENDPOINT}{network.get('EndpointID')}" for network in networks.values())
    return any(holder in attached for holder in (inspected["Id"], *endpoints))
