"""Finds running Docker containers that are not attached, and explains why and how to attach them.

`weave why`, `weave ls` and `weave doctor` show them. This module uses only the standard library, because the CLI
imports it.
"""

import shlex
from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from adapters.shared.container_ids import DOCKER_ID
from adapters.shared.docker.client import Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.networks import is_ours
from adapters.shared.weave_net.paths import GATEWAY_CONTAINER
from core.defaults import BUILTIN_NETWORKS, DOCKER_NETWORK, ENDPOINT

UNCHANGED = "weave=unchanged"
"""A query parameter that makes the proxy return the unmodified inspect result. The daemon ignores it."""
INSPECTED_MAX = 200
"""The maximum number of unattached containers that are listed, because each needs a request."""
Get = Callable[[str], Any]  # arbitrary JSON
"""Sends a GET request to the daemon."""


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
    lost_holder: str = ""
    """The identity of an interface that Docker has on one of our networks, but that does not exist."""
    project: str = ""


def off_network(get: Get, attached: Collection[str]) -> list[UnattachedContainer]:
    """Return the running containers that are not on the network, or have lost an interface on it, by name.

    `attached` contains the first field of each line of the agent's `/ps`. Containers that share another one's network
    namespace, or have no network of Docker's, are omitted.

    Raises: DockerError.
    """
    unattached = []
    running = [parse_container(item) for item in get("/containers/json")]
    ours = our_networks(get, running)
    for item in [it for it in running if not _is_attached(it, attached) or _lost(it, attached, ours)][:INSPECTED_MAX]:
        try:
            inspected = parse_container(get(f"/containers/{item.id}/json?{UNCHANGED}"))
        except Missing:
            # It was removed meanwhile.
            continue
        unattached.append(explain_unattached(inspected, attached, ours))
    return sorted(filter(None, unattached), key=lambda container: container.name)


def our_networks(get: Get, containers: Iterable[DockerContainer]) -> list[str]:
    """Return the IDs of the plugin's networks, if one of the containers may be on them. Raises: DockerError."""
    if all(name in BUILTIN_NETWORKS for container in containers for name in container.networks):
        return []
    return [str(network.get("Id")) for network in get("/networks") if is_ours(network)]


def explain_unattached(
    inspected: DockerContainer, attached: Collection[str], ours: Collection[str]
) -> UnattachedContainer | None:
    """Explain why a container is not attached; None if it is attached or stopped. `ours` is from `our_networks`."""
    if not inspected.state.pid or inspected.shares_network:
        return None
    project = inspected.compose_project
    if lost := _lost(inspected, attached, ours):
        why = f"Docker has it on the network {lost[0]}, but its interface there is gone"
        remedy = f"run 'docker restart {shlex.quote(inspected.name)}'"
        return UnattachedContainer(
            inspected.id, inspected.name, why, remedy, is_intended=False, lost_holder=lost[1], project=project
        )
    if _is_attached(inspected, attached) or _is_left_to_runtime(inspected) or _is_migration_gateway(inspected):
        return None
    # Containers on our Docker networks are attached under the IDs of their endpoints, not under their own.
    uses_proxy = any(map(DOCKER_ID.fullmatch, attached))
    return UnattachedContainer(
        inspected.id, inspected.name, *_reason(inspected, uses_proxy=uses_proxy), project=project
    )


def _reason(inspected: DockerContainer, *, uses_proxy: bool) -> tuple[str, str, bool]:
    name, mode = shlex.quote(inspected.name), inspected.network_mode or "default"
    attach = f"run 'weave attach {name}'"
    if mode == "host":
        return "it uses the host's network", _host_network_remedy(inspected.compose_project), True
    if "WEAVE_CIDR=none" in inspected.env:
        return "it was created with WEAVE_CIDR=none", attach, True
    if mode == DOCKER_NETWORK:
        why = f"Docker's network {mode} was not created by weavenet"
        return why, f"remove that network's containers, run 'docker network rm {mode}', and create them again", True
    connect = f"run 'docker network connect {DOCKER_NETWORK} {name}', or create it with --net={DOCKER_NETWORK}"
    if inspected.compose_project:
        connect = "run 'weave compose-up' in its project's directory"
        if mode == "bridge":
            connect = f"remove 'network_mode: bridge' from its service, and then {connect}"
    if mode not in ("default", "bridge", "none"):
        why = f"it is on Docker's network {mode}, which weavenet does not manage"
        return why, f"{connect}; or {attach}" if uses_proxy else connect, True
    if _has_shim(inspected):
        return "it is waiting for an address, or was detached", f"see 'weave status ipam', or {attach}", False
    why = f"it was created without the network {DOCKER_NETWORK}"
    if uses_proxy:
        why += ", and without the proxy (sudo, cron and new shells lack the DOCKER_HOST of 'weave env')"
        connect += f"; or {attach} ('weave set --all-containers' attaches all such containers)"
    return why, connect, False


def _host_network_remedy(project: str) -> str:
    """A bare `weave expose` joins only the network `weave`, which the services of a project are rarely on."""
    if not project:
        return "run 'weave expose' to put the host on the network, with '--network NAME' for a Compose network"
    export = f"weave service export NAME PORT --network {shlex.quote(f'{project}_default')} --to SERVICE:PORT"
    return f"for it to reach another service at localhost, run '{export}' here, with that service's network and port"


def _is_left_to_runtime(inspected: DockerContainer) -> bool:
    """Nomad creates its tasks' namespaces with `--net=none`, and attaches them through CNI under IDs of its own."""
    return inspected.network_mode == "none" and not _has_shim(inspected)


def _is_migration_gateway(inspected: DockerContainer) -> bool:
    """The agent connects that container to the bridge itself."""
    return inspected.name == inspected.network_mode == GATEWAY_CONTAINER


def _has_shim(inspected: DockerContainer) -> bool:
    return inspected.entrypoint[:1] == ("/w/w",)


def _is_attached(inspected: DockerContainer, attached: Collection[str]) -> bool:
    endpoints = (f"{ENDPOINT}{network.endpoint_id}" for network in inspected.networks.values())
    return any(holder in attached for holder in (inspected.id, *endpoints))


def _lost(inspected: DockerContainer, attached: Collection[str], ours: Collection[str]) -> tuple[str, str] | None:
    """Return the network and the identity of an endpoint on our networks that has no interface."""
    for name, network in inspected.networks.items():
        if network.network_id in ours and network.endpoint_id and ENDPOINT + network.endpoint_id not in attached:
            return name, ENDPOINT + network.endpoint_id
    return None
