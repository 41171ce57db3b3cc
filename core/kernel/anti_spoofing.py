"""Kernel objects that keep containers from passing for other containers, or for hosts."""

from __future__ import annotations

from dataclasses import dataclass

from core.kernel.stage import Stage


@dataclass(frozen=True, slots=True)
class ReservedMacs:
    """MAC addresses of containers and hosts of the whole network, in the map `taken_macs`. A container may send from
    one of them only if it was attached with it.

    There may be tens of thousands, so one object holds all that end with the same octet.
    """

    last_octet: str
    macs: tuple[str, ...]
    """Ascending."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("macs", self.last_octet)


@dataclass(frozen=True, slots=True)
class AgentPortFirewall:
    """Rules that keep containers from the ports at which hosts join the network; nftables table `weave-agent-ports`."""

    port: int
    """The control port, for TCP and UDP. The next one is that of VXLAN."""
    peers: tuple[str, ...]
    """IP addresses of other hosts, ascending as text."""
    is_whole: bool = True
    """All rules are there, for all bridges of containers. The desired state never says False."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("agent-ports",)
