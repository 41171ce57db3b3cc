"""Takes containers off the plugin's networks for `weave reset`, while the plugin still responds.

Once it has stopped, Docker waits 45 seconds for it whenever such a container or network is removed.
"""

import os
import shlex
from urllib.parse import quote

from adapters.command.docker_queries import TIMEOUT_S, is_stopped, send_request
from adapters.shared.command_line import warn
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import Json
from adapters.shared.docker.networks import NAMED_DRIVER, is_ours
from adapters.shared.options.docker_plugin import LOCAL, PluginOptions
from core.defaults import DOCKER_NETWORK

COMPOSE_LABEL = "com.docker.compose.network"


def release_networks(plugin: PluginOptions) -> None:
    """Disconnect the running containers, and remove the networks that are easily recreated. Never fails."""
    if not (drivers := _drivers_in_use(plugin)):
        return
    try:
        networks = send_request(plugin.docker, "GET", "/networks", limit_s=TIMEOUT_S)
    except DockerError:
        # Containers stop with their daemon.
        return
    for network in networks or ():
        try:
            if is_ours(network, drivers):
                _release(plugin.docker, network)
        except Missing:
            continue
        except DockerError as error:
            warn(f"Docker may pause when it removes the network {network['Name']} or its containers: {error}")


def preview(plugin: PluginOptions) -> str:
    """Return lines about the networks that `release_networks` would remove; empty without any, or without Docker."""
    if not (drivers := _drivers_in_use(plugin)):
        return ""
    try:
        networks = send_request(plugin.docker, "GET", "/networks", limit_s=TIMEOUT_S) or ()
    except DockerError as error:
        return f"  Docker networks: unknown, because Docker does not respond: {error}\n"
    ours = (network for network in networks if is_ours(network, drivers))
    names = sorted(it["Name"] for it in ours if it["Name"] == DOCKER_NETWORK or _is_disposable(it))
    return f"  Docker networks that are removed: {', '.join(names)}\n" if names else ""


def _drivers_in_use(plugin: PluginOptions) -> list[str]:
    """Return the names of the drivers that the plugin serves; none if Docker is not running."""
    drivers = [driver.name for driver in plugin.drivers if os.path.exists(driver.socket)]
    return drivers if drivers and plugin.docker and not is_stopped(plugin.docker) else []


def _release(daemon: str, network: Json) -> None:
    """Raises: DockerError."""
    name, path = network["Name"], f"/networks/{quote(network['Id'], safe='')}"
    containers = send_request(daemon, "GET", path, limit_s=TIMEOUT_S).get("Containers") or {}
    for container_id, endpoint in containers.items():
        container = endpoint.get("Name") or container_id
        try:
            send_request(
                daemon, "POST", f"{path}/disconnect", {"Container": container, "Force": True}, limit_s=TIMEOUT_S
            )
        except DockerError as error:
            if not error.status:
                # The daemon does not respond, so each further container would take as long.
                raise
            if not isinstance(error, Missing):
                warn(f"Docker may pause when it removes container {container}: {error}")
        else:
            warn(f"container {container} was disconnected from the Docker network {name}: recreate it")
    # The plugin removes its default network itself.
    if name == DOCKER_NETWORK:
        return
    if _is_disposable(network):
        send_request(daemon, "DELETE", path, limit_s=TIMEOUT_S)
        is_from_compose = COMPOSE_LABEL in (network.get("Labels") or {})
        advice = "" if is_from_compose else f"; for a local one, run 'docker network create {shlex.quote(name)}'"
        warn(f"the Docker network {name} was removed, because it needs weavenet{advice}")
    else:
        warn(f"the Docker network {name} is kept for the next launch; until then, Docker pauses if you remove it")


def _is_disposable(network: Json) -> bool:
    """Return whether a network can be recreated without its settings, and belongs to no swarm."""
    is_from_compose = COMPOSE_LABEL in (network.get("Labels") or {})
    return network.get("Scope") == LOCAL and (is_from_compose or network.get("Driver") == NAMED_DRIVER)
