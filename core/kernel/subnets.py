"""Defines the data types for the eBPF map entries that keep containers in different subnets from reaching each other.

`core.attach.subnet_isolation` and `core.kernel.desired_interfaces` compute them, and the eBPF programs look them up for
each frame.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from core.config import Config
from core.kernel.stage import Stage
from core.types import cidr_of


@dataclass(frozen=True, slots=True)
class Membership:
    """The subnets of one container interface, in the eBPF map `ports`."""

    subnets: tuple[str, ...] = ()
    """CIDRs. Of all subnets in use, the container can reach only these. If it is empty, the container can reach
    everything."""
    is_open: bool = False
    """The interface is in the default subnet, so it can also exchange traffic with addresses outside every known
    subnet."""


FREE = Membership()
"""The membership of an interface that is not isolated."""


@dataclass(frozen=True, slots=True)
class IsolatedSubnet:
    """A subnet in use on any host, in the eBPF map `subnets`. Containers outside it cannot reach it."""

    subnet: str
    """CIDR."""

    stage = Stage.ROUTE

    @property
    def key(self) -> tuple[str, ...]:
        return ("territory", self.subnet)


def membership(config: Config, cidrs: Iterable[str]) -> Membership:
    """Return the subnets of a container with these addresses."""
    subnets = dict.fromkeys(cidr_of(text).subnet for text in cidrs)
    return Membership(tuple(map(str, subnets)), any(subnet in config.subnets for subnet in subnets))
