"""Watches Docker's networks: learns their names, replaces an outdated default network, and raises alarms.

Requests to the driver carry only a network's ID, and neither tell when its last container has left, nor repeat after
an upgrade how it was created.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from adapters.docker_plugin.networks import NAME, SHOWN_MAX, DefaultNetwork, Networks
from adapters.shared.docker.client import Docker, DockerEvent
from adapters.shared.docker.events import EventWatcher
from adapters.shared.options.docker_plugin import MESH_DRIVER
from core.log_level import WriteLog

DOCKERS_IPAM = "default"
Network = Mapping[str, Any]


class NetworkWatch(EventWatcher):
    """Watches the networks of one Docker daemon."""

    KINDS = ("network",)
    ACTIONS = ("create", "destroy", "disconnect")

    def __init__(
        self,
        docker: Docker,
        networks: Networks,
        default: DefaultNetwork,
        log: WriteLog,
        *,
        on_change: Callable[[str], None],
    ) -> None:
        """`on_change` is called with the current alarm, which may be empty, whenever the networks have been read."""
        super().__init__(docker, log)
        self._networks = networks
        self._default = default
        self._on_change = on_change

    async def look(self) -> None:
        """Read all networks. Raises: RequestError."""
        self._networks.set_docker_directory(str((await self._docker.info()).get("DockerRootDir") or ""))
        self.begin(self._read)

    def on_event(self, event: DockerEvent) -> None:
        """Read the networks again, if an event may matter."""
        if event.action != "disconnect" or self._default.outdated:
            self.begin(self._read)

    async def _read(self, _: str) -> None:
        networks = await self._docker.networks()
        default = next((network for network in networks if network.get("Name") == NAME), None)
        outdated = self._default.outdated = default if default and self._default.is_outdated(default) else None
        self._networks.set_descriptions(networks)
        self._on_change(". Also, ".join(filter(None, (self._default.remedy(), ipam_alarm(networks)))))
        if outdated and not outdated.get("Containers"):
            # The event of its removal makes `event_watcher.py` create the new one.
            await self._docker.remove_network(str(outdated["Id"]))


def ipam_alarm(networks: Iterable[Network]) -> str:
    """Return an alarm about our networks on which Docker assigns the addresses by itself; empty if there are none."""
    names = sorted(str(network.get("Name")) for network in networks if _may_conflict(network))
    if not names:
        return ""
    shown = ", ".join(names[:SHOWN_MAX]) + (", …" if len(names) > SHOWN_MAX else "")
    problem = f"Docker's own IPAM driver assigns the addresses on the network {shown}, so other hosts assign the same"
    remedy = f"recreate it with --ipam-driver {MESH_DRIVER} (in Compose, 'ipam: {{driver: {MESH_DRIVER}}}')"
    return f"{problem} ones: use the network {NAME} instead, or {remedy}"


def _may_conflict(network: Network) -> bool:
    """A user who has set `--ip-range` has divided the subnet between the hosts."""
    ipam = network.get("IPAM") or {}
    is_divided = any(config.get("IPRange") for config in ipam.get("Config") or ())
    return (
        network.get("Driver") == MESH_DRIVER and (ipam.get("Driver") or DOCKERS_IPAM) == DOCKERS_IPAM and not is_divided
    )
