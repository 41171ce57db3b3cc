"""Finds the containers that Docker runs off the network, and says why and what to type.

`weave why`, `weave ls` and the doctor show them. Standard library only, because commands load this module.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from adapters.shared.container_ids import ENDPOINT
from adapters.shared.docker.client import Missing
from adapters.shared.docker.workload import COMPOSE_PROJECT

UNCHANGED = "weave=unchanged"
"""Query with which the proxy passes on the daemon's own description of a container. The daemon ignores it."""
INSPECTED_MAX = 200
"""Containers off the network that are listed; each costs a request."""


class UnattachedContainer(NamedTuple):
    """A running container without an interface on the network."""

    id: str
    name: str
    why: str
    """Completes "NAME is not on the network: …"."""
    remedy: str
    """What to type."""
    is_intended: bool
    """Its settings ask for another network, or for none."""


def off_network(look: Callable[[str], Any], attached: Collection[str]) -> list[UnattachedContainer]:  # JSON of any kind
    """Return the running containers that are not on the network, by name.

    `look` returns the daemon's answer to a GET of a path. `attached` holds the first word of each line of the agent's
    `/ps`. A container that uses the network of another one is left out. Raises: DockerError.
    """
    found = []
    for item in [item for item in look("/containers/json") if not _is_attached(item, attached)][:INSPECTED_MAX]:
        try:
            found.append(explain_unattached(look(f"/containers/{item['Id']}/json?{UNCHANGED}"), attached))
        except Missing:
            # It was removed meanwhile.
            continue
    return sorted(filter(None, found), key=lambda one: one.name)


def explain_unattached(found: Mapping[str, Any], attached: Collection[str]) -> UnattachedContainer | None:
    """Return why a container is not on the network; None if it is, or does not run. `found` is its description."""
    mode = str(found["HostConfig"].get("NetworkMode") or "default")
    if not found["State"]["Pid"] or mode.startswith("container:") or _is_attached(found, attached):
        return None
    name = str(found["Name"]).removeprefix("/")
    return UnattachedContainer(str(found["Id"]), name, *_reason(name, mode, found["Config"]))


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
    return why, f"{attach}; 'weave launch --all-containers' attaches all such containers", False


def _is_attached(found: Mapping[str, Any], attached: Collection[str]) -> bool:
    networks = (found.get("NetworkSettings") or {}).get("Networks") or {}
    endpoints = (f"{ENDPOINT}{network.get('EndpointID')}" for network in networks.values())
    return any(holder in attached for holder in (found["Id"], *endpoints))
