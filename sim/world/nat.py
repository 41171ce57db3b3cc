"""A model of the NAT in front of a simulated host: which outside ports it assigns, and what it remembers.

Source: the mapping behaviours of RFC 4787, section 4.1; the timeouts of Linux's connection tracking.
"""

from dataclasses import dataclass
from enum import Enum
from zlib import crc32

OUTSIDE_PORTS = range(20_000, 30_000)
"""The ports that a NAT assigns. No simulated host uses them itself."""


class PortMapping(Enum):
    """How a NAT chooses the outside port."""

    KEPT = "kept"
    """It is the inside port."""
    PER_PORT = "per-port"
    """It is another one, but the same for all destinations (endpoint-independent mapping)."""
    PER_DESTINATION = "per-destination"


@dataclass(slots=True)
class Nat:
    """The NAT in front of a host."""

    host: int
    expiry_us: int = 0
    """The idle timeout of its mappings; 0 for none."""
    restarted_us: int = -1
    """When it last restarted, which drops all earlier mappings."""
    mapping: PortMapping = PortMapping.KEPT

    def outside_port(self, inside_port: int, destination: int) -> int:
        """Return the source port with which packets from an inside port reach a host."""
        if self.mapping is PortMapping.KEPT:
            return inside_port
        scope = destination if self.mapping is PortMapping.PER_DESTINATION else "all"
        return OUTSIDE_PORTS[
            crc32(f"{self.host} {inside_port} {scope} {self.restarted_us}".encode()) % len(OUTSIDE_PORTS)
        ]
