"""Declares the interfaces through which a node's migration from Weave Net reads and changes network devices.

`adapters.agent.wiring.migration` supplies the implementations from `datapath`.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Protocol

from core.membership.migration import OldInterface


class PodInterfaces(Protocol):
    """See `datapath.migration.pod_adoption`."""

    def has_router_port(self) -> bool: ...
    def bridge_mtu(self, bridge: str) -> int: ...
    def find_interfaces(self, bridge: str) -> list[OldInterface]: ...
    def exists(self, interface: OldInterface) -> bool: ...
    def mark(self, interface: OldInterface, container: str) -> None: ...
    def mark_exposed(self, bridge: str) -> None: ...
    def hold(self, interface: OldInterface) -> None: ...
    def release(self, interface: OldInterface) -> None: ...
    def remove_router_devices(self, port: int) -> None: ...
    def remove_ipsets(self) -> None: ...


class Uplink(Protocol):
    """See `datapath.migration.gateway_uplink`."""

    def ensure(self, netns: str, bridge: str) -> None: ...
    def remove(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Kernel:
    """All of them. Each raises `OSError`."""

    pods: PodInterfaces
    uplink: Uplink
    adopt_connections: Callable[[str, Collection[str]], None]
    """See `datapath.migration.adopted_connections`."""
    unblock_router: Callable[[], None]
    """See `datapath.migration.router_block`."""
