"""Persists the options of Docker networks, and creates the default network `weave`.

If the agent is down when Docker releases an address or removes an endpoint, the address or endpoint ID is saved in the
same file as the options, and `event_watcher.py` releases it later.

The default network is recreated when it is removed, for example by `docker network prune`. A stopped container refers
to its network by ID, so the old network's stopped containers are moved to the new one; otherwise they could not start.
Source: moby, daemon/container_operations.go, getNetworkID.
"""

import contextlib
import ipaddress
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.shared.atomic_file import atomic_write
from adapters.shared.docker.client import Docker, DockerError
from adapters.shared.docker.networks import DNS, FALSE, MULTICAST, TRUE, network_of, settings_to_keep
from core.defaults import DNS_SERVER_SUBNET, DOCKER_NETWORK
from core.health.diagnostic import ReportedProblem, alarm, warning
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.ordered_set import OrderedSet

GENERIC = "com.docker.network.generic"
NETWORKS_MAX = 4_096
"""More networks than Docker can have."""
TO_BE_FREED_MAX = 65_536
"""The maximum number of saved failed releases. The sweep also finds unlisted ones, after a delay."""
MULTICAST_SUBNET = "224.0.0.0/4"
ROUTES = {DNS_SERVER_SUBNET: "routed", MULTICAST_SUBNET: "multicast_routed"}
"""The routes that the driver gives to containers, with their keys in the state file."""
ROUTED_MAX = 1_024
"""The maximum number of remembered routes to each destination, which is the port limit of a bridge."""
NAME = DOCKER_NETWORK
DOCKER_DIRECTORY = "/var/lib/docker"
SHOWN_MAX = 5
"""How many containers or networks a message names."""


class Networks:
    """The networks that Docker has created on this host, and the failed releases."""

    def __init__(self, path: Path | None, log: WriteLog) -> None:
        """Load the state file, if there is one. `log` logs a message, given its level and text."""
        self._without_relay: OrderedSet[str] = OrderedSet()
        self._names: dict[str, str] = {}
        """The names of Docker's networks, by ID. They are saved because the API is down while the daemon starts."""
        self._with_way_out: OrderedSet[str] = OrderedSet()
        """The IDs of the networks that are known not to be internal, which are saved for the same reason."""
        self.docker_directory = DOCKER_DIRECTORY
        """The daemon's data directory, which is saved for the same reason."""
        self._path = path
        self._multicast: dict[str, bool] = {}
        self._to_be_freed: dict[str, float] = {}
        self._routed: dict[str, dict[str, str]] = {subnet: {} for subnet in ROUTES}
        """For each destination, the endpoints that have the route to it, with their sandboxes."""
        self.created_count = 0
        """The number of networks that Docker has created since this process started."""
        self._being_created: OrderedSet[str] = OrderedSet()
        """The subnets for which Docker has requested a pool, but has not yet created or abandoned the network."""
        self._reserved: OrderedSet[str] = OrderedSet()
        if path is None:
            return
        try:
            state = json.loads(path.read_text())
            self._multicast = {str(network): bool(is_on) for network, is_on in state["multicast"].items()}
            self._to_be_freed = {str(resource): float(at_s) for resource, at_s in state["owed"].items()}
            self._routed = {subnet: dict(state.get(key, {})) for subnet, key in ROUTES.items()}
            self._without_relay = OrderedSet(state.get("without_relay", ()))
            self._names = dict(state.get("names", {}))
            self._with_way_out = OrderedSet(state.get("with_way_out", ()))
            self.docker_directory = str(state.get("directory", DOCKER_DIRECTORY))
        except FileNotFoundError:
            pass
        except (OSError, ValueError, AttributeError, TypeError, KeyError) as error:
            log(LogLevel.WARNING, f"cannot read {path}, so the saved network options are ignored: {error!r}")

    def add(self, network: str, *, multicast: bool, relay: bool = True) -> None:
        """Store a network. Raises: PluginError."""
        self.created_count += 1
        if len(self._multicast) >= NETWORKS_MAX and network not in self._multicast:
            raise PluginError(f"reached the limit of {NETWORKS_MAX} networks: remove some with 'docker network rm'")
        if not relay:
            self._without_relay.add(network)
        if self._multicast.get(network) != multicast or not relay:
            self._multicast[network] = multicast
            self._save()

    def begin_creation(self, subnet: str) -> None:
        """Record that Docker is creating a network with a subnet."""
        self._being_created = OrderedSet((*self._being_created, subnet)[-NETWORKS_MAX:])

    def end_creation(self, subnet: str) -> None:
        """Record that Docker has created a network with a subnet, or has given up."""
        self._being_created.discard(subnet)

    def is_being_created(self, subnet: str) -> bool:
        """Return whether Docker is creating a network with a subnet, which therefore has no containers yet."""
        return subnet in self._being_created

    def is_reserved(self, address: str) -> bool:
        """Return whether a network had an address as its gateway or an auxiliary one when Docker last reported."""
        return address in self._reserved

    def remove(self, network: str) -> None:
        """Delete a network, if it is stored. Raises: PluginError."""
        self._without_relay.discard(network)
        if self._multicast.pop(network, None) is not None:
            self._save()

    def multicast(self, network: str) -> bool | None:
        """Return whether a network has multicast; None if the network is not stored."""
        return self._multicast.get(network)

    def wants_relay(self, network: str) -> bool:
        """Return whether the options of a network leave the DNS relay enabled."""
        return network not in self._without_relay

    def has_way_out(self, network: str) -> bool:
        """Return whether Docker has reported that a network is not internal."""
        return network in self._with_way_out

    def name_of(self, network: str) -> str:
        """Return the name of a network; empty if Docker has not reported it yet."""
        return self._names.get(network, "")

    def set_name(self, network: str, name: str) -> None:
        """Store the name of a network."""
        self._names[network] = name
        self._save_if_possible()

    def set_descriptions(self, networks: Sequence[Mapping[str, Any]]) -> None:
        """Store what Docker reports about all networks. The state file may lack it."""
        self._reserved = OrderedSet(address for network in networks for address in reserved_addresses(network))
        # Only this reveals the creation of a network that has another network driver.
        for config in (config for network in networks for config in _ipam_configs(network)):
            self.end_creation(str(config.get("Subnet")))
        names = {str(network.get("Id")): str(network.get("Name")) for network in networks}
        disabled = [str(item.get("Id")) for item in networks if not network_of(item).wants_relay]
        without_relay = OrderedSet((*self._without_relay, *filter(self._multicast.__contains__, disabled)))
        with_way_out = OrderedSet(str(item.get("Id")) for item in networks if not item.get("Internal"))
        if (names, without_relay, with_way_out) != (self._names, self._without_relay, self._with_way_out):
            self._names, self._without_relay, self._with_way_out = names, without_relay, with_way_out
            self._save_if_possible()

    def set_docker_directory(self, directory: str) -> None:
        """Store the daemon's data directory."""
        if directory and directory != self.docker_directory:
            self.docker_directory = directory
            self._save_if_possible()

    def claim_routes(self, subnets: Iterable[str], endpoint: str, sandbox: str) -> list[str]:
        """Return those of `ROUTES` that this endpoint carries for its container. Docker rejects a duplicate."""
        carried = []
        for subnet in subnets:
            if sandbox not in self._routed[subnet].values():
                self._routed[subnet] = dict((*self._routed[subnet].items(), (endpoint, sandbox))[-ROUTED_MAX:])
            if self._routed[subnet].get(endpoint) == sandbox:
                carried.append(subnet)
        if carried:
            self._save_if_possible()
        return carried

    def forget_routes(self, endpoint: str) -> None:
        """Record that an endpoint has left its container, which may join again."""
        if [routed.pop(endpoint) for routed in self._routed.values() if endpoint in routed]:
            self._save_if_possible()

    def free_later(self, resource: str, at_s: float) -> None:
        """Store an endpoint or address that could not be freed, with the time. Raises: PluginError."""
        if resource in self._to_be_freed or len(self._to_be_freed) < TO_BE_FREED_MAX:
            self._to_be_freed[resource] = at_s
            self._save()

    def to_be_freed(self) -> Mapping[str, float]:
        """Return the endpoints and addresses that must be freed, each with the time of the failed release."""
        return dict(self._to_be_freed)

    def clear_pending_releases(self, failed: Iterable[str]) -> None:
        """Delete the entries that have been released. Raises: PluginError."""
        released = [self._to_be_freed.pop(resource) for resource in failed if resource in self._to_be_freed]
        if released:
            self._save()

    def _save_if_possible(self) -> None:
        # A full disk must not keep containers from starting; the state is still in memory.
        with contextlib.suppress(PluginError):
            self._save()

    def _save(self) -> None:
        if self._path is None:
            return
        try:
            content = {"multicast": self._multicast, "owed": self._to_be_freed}
            more = {
                **{key: self._routed[subnet] for subnet, key in ROUTES.items()},
                "without_relay": list(self._without_relay),
                "names": self._names,
                "with_way_out": list(self._with_way_out),
                "directory": self.docker_directory,
            }
            atomic_write(self._path, json.dumps({**content, **more}).encode())
        except OSError as error:
            raise PluginError(f"{self._path}: {error.strerror}", 500) from error


def wants_multicast(options: Body, default: bool, log: WriteLog) -> bool:
    """Return whether the options of a network (`docker network create -o`) enable multicast. Raises: PluginError."""
    for name in options:
        if name not in (MULTICAST, DNS):
            log(LogLevel.WARNING, f"ignoring unrecognized network option {name[:80]!r}")
    return _flag(options, MULTICAST, default)


def wants_relay(options: Body) -> bool:
    """Return whether the options of a network leave the DNS relay enabled. Raises: PluginError."""
    return _flag(options, DNS, True)


def _flag(options: Body, name: str, default: bool) -> bool:
    if name not in options:
        return default
    if str(options[name]) not in (*TRUE, *FALSE):
        raise PluginError(f"{name} must be true or false, not {options[name]!r:.80}")
    return str(options[name]) in TRUE


class DefaultNetwork:
    """The default network of one Docker daemon."""

    def __init__(
        self, docker: Docker, log: WriteLog, *, drivers: tuple[str, ...], subnet: str, ip_range: str = ""
    ) -> None:
        """`drivers` are our driver names; the network uses the last one. An empty `subnet` disables the network.

        `ip_range` is the IPv4 allocation range, if it is larger than the subnet.
        """
        self._range = ip_range or subnet
        self._docker = docker
        self._log = log
        self._drivers = drivers
        self._subnet = subnet
        self.outdated: Mapping[str, Any] | None = None
        """The network, while it has the subnet of an earlier range."""

    def is_outdated(self, network: Mapping[str, Any]) -> bool:
        """Return whether the network is ours, but no container can start on it since a change of the range."""
        subnet, is_ours = _subnet_of(network), network.get("Driver") == self._drivers[-1]
        if not self._subnet or not is_ours or (network.get("IPAM") or {}).get("Driver") != self._drivers[-1]:
            return False
        return bool(subnet) and not ipaddress.IPv4Network(subnet).subnet_of(ipaddress.IPv4Network(self._range))

    def remedy(self, subnet: str = "") -> str:
        """Return the message about an outdated network; empty if there is none, or it has not the given subnet."""
        network = self.outdated
        if network is None or subnet not in ("", _subnet_of(network)):
            return ""
        names = sorted(str(item.get("Name")) for item in (network.get("Containers") or {}).values())
        shown = ", ".join(names[:SHOWN_MAX]) + (", …" if len(names) > SHOWN_MAX else "")
        problem = f"the Docker network {NAME} still has the subnet {_subnet_of(network)} of an earlier --ipalloc-range"
        remedy = f"stop its containers ({shown or 'none left'}), and start them again once it is replaced automatically"
        return f"{problem}, so no container can start on it: {remedy}"

    def problems(self, network: Mapping[str, Any] | None) -> Iterator[ReportedProblem]:
        """Yield what is wrong with the Docker network that has the default network's name, if there is one."""
        if message := self.remedy():
            yield alarm(Problem.DOCKER_NETWORK_OUTDATED, message, subject=NAME)
        elif self._subnet and network is not None and network.get("Driver") not in self._drivers:
            yield warning(
                Problem.DOCKER_NETWORK_FOREIGN,
                "containers",
                f"the Docker network {NAME} has the driver {network.get('Driver')}, so its containers are not on "
                "weavenet's network",
                f"remove its containers, and run 'docker network rm {NAME}': the plugin then creates the right one",
                subject=NAME,
            )

    async def create(self) -> None:
        """Create the network if Docker does not have it. Raises: DockerError."""
        if not self._subnet:
            return
        network = await self._docker.network(NAME)
        driver = self._drivers[-1]
        if network is None:
            try:
                await self._docker.create_network(NAME, driver, self._subnet, {MULTICAST: "true"})
            except DockerError as error:
                self._log(LogLevel.WARNING, f"cannot create the Docker network {NAME}: {error}")
                return
            self._log(LogLevel.INFO, f"created the Docker network {NAME} with subnet {self._subnet}")
            await self._move_stopped_containers()
            return
        if (network.get("Driver") != driver or _subnet_of(network) != self._subnet) and not self.is_outdated(network):
            text = f"the Docker network {NAME} exists with another driver, or a subnet other than {self._subnet}"
            self._log(LogLevel.WARNING, f"{text}: remove it with 'docker network rm {NAME}', and it will be recreated")

    async def remove(self) -> None:
        """Remove the network, unless a container uses it."""
        if not self._subnet:
            return
        try:
            network = await self._docker.network(NAME)
            if network is not None and network.get("Driver") in self._drivers:
                await self._docker.remove_network(NAME)
        except DockerError as error:
            self._log(LogLevel.WARNING, f"cannot remove the Docker network {NAME}, try 'docker network rm': {error}")

    async def _move_stopped_containers(self) -> None:
        """Move stopped containers from the removed network to this one. Raises: DockerError."""
        for container in await self._docker.stopped_on(NAME):
            inspected = await self._docker.container(container)
            settings = inspected.networks.get(NAME)
            if settings is None or inspected.state.is_running:
                continue
            try:
                await self._docker.reconnect(container, NAME, settings_to_keep(container, settings.raw))
            except DockerError as error:
                text = f"cannot move container {container[:12]} to the recreated network {NAME}"
                self._log(LogLevel.WARNING, f"{text}: {error}; try 'docker network connect {NAME} {container[:12]}'")


def reserved_addresses(network: Mapping[str, Any]) -> Iterator[str]:
    """Yield the gateways and the auxiliary addresses of a network."""
    for config in _ipam_configs(network):
        for address in (config.get("Gateway"), *(config.get("AuxiliaryAddresses") or {}).values()):
            if address:
                yield str(address).partition("/")[0]


def _ipam_configs(network: Mapping[str, Any]) -> Sequence[Mapping[str, Any]]:
    return (network.get("IPAM") or {}).get("Config") or ()


def _subnet_of(network: Mapping[str, Any]) -> str:
    return str((_ipam_configs(network) or [{}])[0].get("Subnet") or "")
