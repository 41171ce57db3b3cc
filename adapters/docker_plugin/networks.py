"""Stores the options of Docker's networks, and creates the default network `weave`.

A release fails if the agent does not run when Docker frees an address or removes an endpoint. Then the address or the
id of the endpoint is stored in the same file, and `Watch` frees it later.

Somebody may remove the default network, as `docker network prune` does; it is then created again. Docker finds the
network of a stopped container by its id, not by its name. So the stopped containers of the old network are moved to the
new one. Otherwise they could not start. Source: moby, daemon/container_operations.go, getNetworkID.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.shared.docker.client import Docker, DockerError
from core.log_level import LogLevel, WriteLog

MULTICAST = "works.weave.multicast"
"""The option with which containers send multicast through their interface on the network."""
GENERIC = "com.docker.network.generic"
NETWORKS_MAX = 4_096
"""More networks than Docker can have."""
TO_BE_FREED_MAX = 65_536
"""Failed releases that are stored. The sweep finds others without this list, only later."""
ROUTED_MAX = 1_024
"""Containers whose route to the name server is remembered: a bridge has no more ports."""
TRUE = ("", "1", "t", "T", "true", "TRUE", "True")
FALSE = ("0", "f", "F", "false", "FALSE", "False")
"""The values that Go's ParseBool accepts. An option without a value counts as true."""
NAME = "weave"
KEPT = ("IPAMConfig", "Links", "Aliases", "DriverOpts")
"""The settings of a container on a network that users choose."""


class Networks:
    """The networks that Docker has created on this host, and the failed releases."""

    def __init__(self, path: Path | None, note: WriteLog) -> None:
        """Read the file, if there is one. `note` gets level and text of a line for the log."""
        self._path = path
        self._multicast: dict[str, bool] = {}
        self._to_be_freed: dict[str, float] = {}
        self._routed: dict[str, str] = {}
        """The sandbox of each endpoint that has the route to the name server."""
        self.created_count = 0
        """The number of networks that Docker has created since this process started."""
        if path is None:
            return
        try:
            found = json.loads(path.read_text())
            self._multicast = {str(network): bool(is_on) for network, is_on in found["multicast"].items()}
            self._to_be_freed = {str(what): float(at_s) for what, at_s in found["owed"].items()}
            self._routed = dict(found.get("routed", {}))
        except FileNotFoundError:
            pass
        except (OSError, ValueError, AttributeError, TypeError, KeyError) as error:
            note(LogLevel.WARNING, f"cannot read {path}, so the saved network options are ignored: {error!r}")

    def add(self, network: str, *, multicast: bool) -> None:
        """Store a network. Raises: PluginError."""
        self.created_count += 1
        if len(self._multicast) >= NETWORKS_MAX and network not in self._multicast:
            raise PluginError(f"reached the limit of {NETWORKS_MAX} networks: remove some with 'docker network rm'")
        if self._multicast.get(network) != multicast:
            self._multicast[network] = multicast
            self._save()

    def remove(self, network: str) -> None:
        """Delete a network, if it is stored. Raises: PluginError."""
        if self._multicast.pop(network, None) is not None:
            self._save()

    def multicast(self, network: str) -> bool | None:
        """Return whether a network has multicast; None if the network is not stored."""
        return self._multicast.get(network)

    def claim_dns_route(self, endpoint: str, sandbox: str) -> bool:
        """Say whether an endpoint gets its container's route to the name server. Docker fails at a second one."""
        if sandbox not in self._routed.values():
            self._routed = dict((*self._routed.items(), (endpoint, sandbox))[-ROUTED_MAX:])
            with contextlib.suppress(PluginError):
                # A full disk must not keep containers from starting; this process knows it all the same.
                self._save()
        return self._routed.get(endpoint) == sandbox

    def forget_route(self, endpoint: str) -> None:
        """Note that an endpoint has left its container."""
        self._routed.pop(endpoint, None)

    def free_later(self, what: str, at_s: float) -> None:
        """Store an endpoint or address that could not be freed, with the time. Raises: PluginError."""
        if what in self._to_be_freed or len(self._to_be_freed) < TO_BE_FREED_MAX:
            self._to_be_freed[what] = at_s
            self._save()

    def to_be_freed(self) -> Mapping[str, float]:
        """Return the endpoints and addresses that must be freed, each with the time of the failed release."""
        return dict(self._to_be_freed)

    def clear_pending_releases(self, failed: Iterable[str]) -> None:
        """Delete entries, because they were freed. Raises: PluginError."""
        paid = [self._to_be_freed.pop(what) for what in failed if what in self._to_be_freed]
        if paid:
            self._save()

    def _save(self) -> None:
        if self._path is None:
            return
        beside = self._path.with_suffix(".new")
        try:
            content = {"multicast": self._multicast, "owed": self._to_be_freed, "routed": self._routed}
            beside.write_text(json.dumps(content))
            beside.replace(self._path)
        except OSError as error:
            raise PluginError(f"{self._path}: {error.strerror}", 500) from error


def wants_multicast(options: Body, default: bool, note: WriteLog) -> bool:
    """Return whether the options of a network (`docker network create -o`) ask for multicast. Raises: PluginError."""
    is_wanted = default
    for name, value in options.items():
        if name != MULTICAST:
            note(LogLevel.WARNING, f"ignoring unrecognized network option {name[:80]!r}")
        elif str(value) in TRUE:
            is_wanted = True
        elif str(value) in FALSE:
            is_wanted = False
        else:
            raise PluginError(f"{MULTICAST} must be true or false, not {value!r:.80}")
    return is_wanted


class DefaultNetwork:
    """The default network of one Docker daemon."""

    def __init__(self, docker: Docker, note: WriteLog, *, drivers: tuple[str, ...], subnet: str) -> None:
        """`drivers` are Docker's names of our drivers. The network uses the last one; there is none if `subnet` is
        empty."""
        self._docker = docker
        self._note = note
        self._drivers = drivers
        self._subnet = subnet

    async def create(self) -> None:
        """Create the network if Docker does not have it. Raises: DockerError."""
        if not self._subnet:
            return
        found = await self._docker.network(NAME)
        driver = self._drivers[-1]
        if found is None:
            try:
                await self._docker.create_network(NAME, driver, self._subnet, {MULTICAST: "true"})
            except DockerError as error:
                self._note(LogLevel.WARNING, f"cannot create the Docker network {NAME}: {error}")
                return
            self._note(LogLevel.INFO, f"created the Docker network {NAME} with subnet {self._subnet}")
            await self._move_stopped_containers()
            return
        config = (found.get("IPAM") or {}).get("Config") or [{}]
        if found.get("Driver") != driver or config[0].get("Subnet") != self._subnet:
            text = f"the Docker network {NAME} exists with another driver, or a subnet other than {self._subnet}"
            self._note(LogLevel.WARNING, f"{text}: remove it with 'docker network rm {NAME}', and it will be recreated")

    async def remove(self) -> None:
        """Remove the network, unless a container uses it."""
        if not self._subnet:
            return
        try:
            found = await self._docker.network(NAME)
            if found is not None and found.get("Driver") in self._drivers:
                await self._docker.remove_network(NAME)
        except DockerError as error:
            self._note(LogLevel.WARNING, f"cannot remove the Docker network {NAME}, try 'docker network rm': {error}")

    async def _move_stopped_containers(self) -> None:
        """Move stopped containers from the removed network to this one. Raises: DockerError."""
        for container in await self._docker.stopped_on(NAME):
            found = await self._docker.container(container)
            settings = ((found.get("NetworkSettings") or {}).get("Networks") or {}).get(NAME)
            if not settings or (found.get("State") or {}).get("Running"):
                continue
            try:
                await self._docker.reconnect(container, NAME, settings_to_keep(container, settings))
            except DockerError as error:
                text = f"cannot move container {container[:12]} to the recreated network {NAME}"
                self._note(LogLevel.WARNING, f"{text}: {error}; try 'docker network connect {NAME} {container[:12]}'")


def settings_to_keep(container: str, settings: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the settings of a container on one network that must be kept when it is moved to another one."""
    found = {name: settings[name] for name in KEPT if settings.get(name)}
    # Docker adds the alias with the first characters of the id itself.
    found["Aliases"] = [alias for alias in found.get("Aliases", ()) if not container.startswith(alias)]
    return found
