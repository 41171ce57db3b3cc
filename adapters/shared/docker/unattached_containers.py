"""Finds running Docker containers that are not attached, and explains why and how to attach them.

`weave why`, `weave ls` and `weave doctor` show them. This module uses only the standard library, because the CLI
imports it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from adapters.shared.container_ids import ENDPOINT
from adapters.shared.docker.client import Missing
from adapters.shared.docker.container import DockerContainer, parse_container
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
    running = map(parse_container, get("/containers/json"))
    for item in [item for item in running if not _is_attached(item, attached)][:INSPECTED_MAX]:
        try:
            inspected = parse_container(get(f"/containers/{item.id}/json?{UNCHANGED}"))
        except Missing:
            # It was removed meanwhile.
            continue
        unattached.append(explain_unattached(inspected, attached))
    return sorted(filter(None, unattached), key=lambda container: container.name)


def explain_unattached(inspected: DockerContainer, attached: Collection[str]) -> UnattachedContainer | None:
    """Explain why a container is not attached; None if it is attached or stopped."""
    if not inspected.state.pid or inspected.shares_network or _is_attached(inspected, attached):
        return None
    return UnattachedContainer(inspected.id, inspected.name, *_reason(inspected))


def _reason(inspected: DockerContainer) -> tuple[str, str, bool]:
    name, mode = inspected.name, inspected.network_mode or "default"
    attach = f"run 'weave attach {name}'"
    if mode == "host":
        return "it uses the host's network", "run 'weave expose' to put the host on the network", True
    if "WEAVE_CIDR=none" in inspected.env:
        return "it was created with WEAVE_CIDR=none", attach, True
    if mode not in ("default", "bridge", "none"):
        if COMPOSE_PROJECT in inspected.labels:
            attach += ", or give its service 'network_mode: bridge' and start it after 'eval $(weave env)'"
        return f"it is on Docker's network {mode}, which weavenet does not manage", attach, True
    if inspected.entrypoint[:1] == ("/w/w",):
        return "it is waiting for an address, or was detached", f"see 'weave status ipam', or {attach}", False
    if mode == "none":
        return "it was created with --net=none and without the proxy", attach, True
    why = "it was created without the proxy (sudo, cron and new shells lack the DOCKER_HOST of 'weave env')"
    return why, f"{attach}; 'weave set --all-containers' attaches all such containers", False


def _is_attached(inspected: DockerContainer, attached: Collection[str]) -> bool:
    endpoints = (f"{ENDPOINT}{network.endpoint_id}" for network in inspected.networks.values())
    return any(holder in attached for holder in (inspected.id, *endpoints))
