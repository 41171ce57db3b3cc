"""Defines the data type that holds the numbers of packets that this host's datapath has dropped, by reason.

The agent reads them and exposes them in `weave report` and as metrics, to help diagnose packet loss.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Counters:
    """A snapshot of all counters. Each is monotonic, but resets to 0 when its source is restarted."""

    programs: Mapping[str, int] = field(default_factory=dict)
    """Frames dropped by our eBPF programs, by reason, since the overlay device was created."""
    guard: Mapping[str, int] = field(default_factory=dict)
    """VXLAN packets dropped by the overlay firewall, by hook (`input`, `output`), since its rules were created; empty
    without one."""
    sleeve: Mapping[str, int] = field(default_factory=dict)
    """Drops and anomalies in the sleeve process since it started, by name. The values may be a few seconds old."""
    sleeve_deaths: int = 0
    """Crashes of the sleeve process since the agent started."""
    problem: str = ""
    """Why a counter is missing; empty if none is."""
    translated_connections: int = 0
    """A gauge of container connections that passed through the host's NAT in the last five minutes."""
    esp: Mapping[str, int] = field(default_factory=dict)
    """Packets dropped by the kernel's IPsec, also that of other programs, by the counter's name in `xfrm_stat`."""
    established_connections: int = 0
    """A gauge of the open TCP connections that our eBPF programs track, and that were used in the last five minutes."""
    moved_ports: int = 0
    """Connections that got another source port, because a direct and a translated one clashed."""
