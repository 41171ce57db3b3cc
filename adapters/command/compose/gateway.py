"""Decides what Docker's gateway bridge needs, so that a conversion opens no port that was local. It performs no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from adapters.command.compose.project import Project, listed
from adapters.command.compose.situation import DockerNetwork
from adapters.shared.command_line import Failure
from adapters.shared.docker import gateway_bridge
from core.defaults import GATEWAY_NETWORK


def publishers(project: Project, here: Collection[str], spanning: Collection[str]) -> list[str]:
    """Return those of this host's services that publish a port on the gateway bridge's default address."""
    names = []
    for name in here:
        service = project.services[name]
        outward = [key for key in service.networks if not project.networks[key].is_internal]
        # A bridge of the project has its own gateway.
        uses_gateway = outward and all(key in spanning for key in outward)
        if uses_gateway and not all(port.host_address for port in service.ports):
            names.append(name)
    return names


def must_create(
    defaults: Mapping[str, str], gateway: DockerNetwork | None, services: Collection[str], *, is_in_swarm: bool
) -> bool:
    """Return whether to create the bridge with the daemon's defaults. Raises: Failure if it would open ports."""
    lost = gateway_bridge.lost_defaults(defaults, gateway.options if gateway else {})
    if lost and gateway is None and not is_in_swarm:
        return True
    if gateway_bridge.HOST_BINDING in lost and services:
        raise Failure(
            f"Docker's defaults publish the ports of {listed(services)} only on {lost[gateway_bridge.HOST_BINDING]}, "
            f"but {GATEWAY_NETWORK} lacks that default, and would open them to other machines: add the address to "
            f"each entry of 'ports', or {gateway_bridge.REPAIR}"
        )
    return False
