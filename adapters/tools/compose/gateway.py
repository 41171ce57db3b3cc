"""Decides what Docker's gateway bridge needs, so that a conversion opens no port that was local. It performs no I/O."""

from collections.abc import Collection, Iterator, Mapping

from adapters.shared.command_line import Failure
from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.networks import FALSE
from adapters.tools.compose.project import Project, listed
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


def notes(defaults: Mapping[str, str], kept: Mapping[str, str], services: Collection[str]) -> Iterator[str]:
    """Yield which of the daemon's defaults the project loses. Raises: Failure if that would open ports.

    `kept` are those that a bridge lacks which cannot be replaced, and `services` are the `publishers`.
    """
    if gateway_bridge.HOST_BINDING in kept and services:
        raise Failure(
            f"Docker's defaults publish the ports of {listed(services)} only on {kept[gateway_bridge.HOST_BINDING]}, "
            f"but {GATEWAY_NETWORK} lacks that default, and would open them to other machines: add the address to "
            f"each entry of 'ports', or {gateway_bridge.REPAIR}"
        )
    for key, value in kept.items():
        if key != gateway_bridge.HOST_BINDING:
            yield f"{gateway_bridge.loss_text(key, value)}; 'weave doctor' prints the repair"
    if defaults.get(gateway_bridge.ICC) in FALSE:
        yield (
            "the daemon's default enable_icc=false does not apply to weavenet's networks, so the containers of a "
            "network reach each other; to restrict that, use 'weave policy'"
        )
