"""Derives the description of a Docker container (`core.containers.description`) from its inspect result. Pure.

Docker's on-disk configuration of a container has the same fields, so it can be described before it has started.
"""

from __future__ import annotations

import signal
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from adapters.shared.container_ids import DOCKER_ID, ENDPOINT
from adapters.shared.docker.container import DockerContainer, Mount
from adapters.shared.docker.dns_names import group_of, reserved_names, service_of
from adapters.shared.docker.proxy import SHIM
from adapters.shared.docker.workload import CHANGES, COMPOSE_PROJECT
from core.containers.description import PAUSED, READY, STARTING, STOPPED, STOPPING, UNHEALTHY, Description, Endpoint

IGNORE_HEALTH = "weave.ignore-health"
"""The label with which a container counts as ready whenever it runs."""
GATEWAY_NETWORK = "docker_gwbridge"
"""Docker adds an interface on this network if no other has a gateway. Inspecting the container does not show it."""
DEFAULT_BRIDGE_MODES = ("", "default", "bridge")
RTMIN, RTMAX = 34, 64
"""Docker's numbers of the real-time signals."""
TEXT_MAX = 255
"""The limit of names, in characters."""


@dataclass(frozen=True, slots=True)
class Network:
    """The properties of a Docker network that a container's description depends on."""

    is_ours: bool = False
    is_internal: bool = False


@dataclass(frozen=True, slots=True)
class Describer:
    """Describes containers under the options of one agent."""

    domain: str
    all_containers: bool = False
    label_prefixes: tuple[str, ...] = ()

    def describe(
        self, container: DockerContainer, networks: Mapping[str, Network], signals: Collection[int]
    ) -> Description:
        """Describe an inspected container. `signals` are those that Docker has sent it since it started."""
        return self._description(container, _state(container, signals), tuple(_endpoints(container, networks)))

    def describe_stored(self, stored: DockerContainer, endpoint: str) -> Description:
        """Describe a container that is joining one of our networks, from its on-disk configuration.

        Until it runs, its stored health is ignored, because that is `unhealthy` after every stop.
        """
        test = stored.health_check or ("NONE",)
        state = READY if test[0] == "NONE" or _ignores_health(stored) else STARTING
        if is_running(stored):
            state = _state(stored, ())
        return self._description(stored, state, (Endpoint("", ENDPOINT + endpoint, is_ours=True),))

    def _description(self, container: DockerContainer, state: str, endpoints: tuple[Endpoint, ...]) -> Description:
        is_proxied = container.entrypoint[:1] == (SHIM,)
        is_proxied |= self.all_containers and container.network_mode in DEFAULT_BRIDGE_MODES
        ours = (container.networks.get(item.network) for item in endpoints if item.is_ours)
        aliases = [alias for settings in filter(None, ours) for alias in settings.aliases]
        labels = self._shared_labels(container)
        return Description(
            id=container.id,
            name=_text(container.name),
            state=state,
            is_member=is_proxied or any(item.is_ours for item in endpoints),
            endpoints=endpoints,
            project=_text(container.labels.get(COMPOSE_PROJECT, "")),
            service=_text(service_of(container)),
            group=_text(group_of(container, self.domain)),
            reserved=tuple(map(_text, reserved_names(container, self.domain, aliases))),
            has_volume=any(map(_is_named_local_volume, container.mounts)),
            labels=labels,
            ports=tuple(sorted(map(_text, container.exposed_ports))) if labels else (),
        )

    def _shared_labels(self, container: DockerContainer) -> tuple[tuple[str, str], ...] | None:
        """Return the labels to share. A container that does not run yet must not receive requests, so it has none."""
        if not self.label_prefixes:
            return None
        labels = container.labels.items() if is_running(container) else ()
        # The proxy's own label records the container's original command.
        shared = ((key, value) for key, value in labels if key.startswith(self.label_prefixes) and key != CHANGES)
        return tuple(sorted((_encodable(key), _encodable(value)) for key, value in shared))


def is_running(container: DockerContainer) -> bool:
    """Return whether a container has a process. One that waits for its restart has none."""
    return container.state.is_running and not container.state.is_restarting


def stop_signal(container: DockerContainer) -> int:
    """Return the number of the signal that `docker stop` sends to a container; 0 if it is not known."""
    name = (container.stop_signal or "TERM").upper().removeprefix("SIG")
    base, offset = {"RTMIN": RTMIN, "RTMAX": RTMAX}.get(name[:5]), name[5:] or "0"
    try:
        if base is not None:
            return base + int(offset)
        return int(name) if name.isdecimal() else signal.Signals[f"SIG{name}"]
    except (KeyError, ValueError):
        return 0


def _state(container: DockerContainer, signals: Collection[int]) -> str:
    if not is_running(container):
        return STOPPED
    if _ignores_health(container):
        return READY
    if stop_signal(container) in signals:
        return STOPPING
    if container.state.is_paused:
        return PAUSED
    return {"starting": STARTING, "unhealthy": UNHEALTHY}.get(container.state.health, READY)


def _ignores_health(container: DockerContainer) -> bool:
    return container.labels.get(IGNORE_HEALTH, "false").lower() in ("true", "1", "yes", "")


def _endpoints(container: DockerContainer, networks: Mapping[str, Network]) -> Iterator[Endpoint]:
    """Yield a container's interfaces. Source: libnetwork, `needDefaultGW`."""
    needs_gateway = has_gateway = False
    for name, settings in sorted(container.networks.items()):
        network, endpoint = networks.get(name, Network()), _text(settings.endpoint_id)
        address = settings.address
        if not address and not network.is_ours:
            continue
        is_gateway = bool(settings.gateway) and not network.is_internal and not network.is_ours
        has_gateway |= is_gateway
        needs_gateway |= bool(address) and not network.is_internal
        cidr = _text(f"{address}/{settings.prefix_length}") if address else ""
        yield Endpoint(_text(name), endpoint and ENDPOINT + endpoint, cidr, network.is_ours, is_gateway)
    if needs_gateway and not has_gateway:
        yield Endpoint(GATEWAY_NETWORK, has_gateway=True)


def _is_named_local_volume(mount: Mount) -> bool:
    is_local = mount.kind == "volume" and mount.driver in ("local", "")
    # Anonymous volumes have random names that look like container IDs.
    return is_local and mount.is_writable and not DOCKER_ID.fullmatch(mount.name)


def _text(value: str) -> str:
    return _encodable(value)[:TEXT_MAX]


def _encodable(value: str) -> str:
    """Return a string that can be encoded as UTF-8, whatever the JSON contained."""
    return value.encode(errors="replace").decode()
