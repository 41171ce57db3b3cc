"""The subnets of containers, which say who reaches whom, as the data path reads them.

`core.attach.subnet_isolation` and `core.kernel.desired` compute them; the eBPF programs look them up for each frame.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from core.config import Config
from core.kernel.stage import Stage
from core.types import cidr_of


@dataclass(frozen=True, slots=True)
class Membership:
    """The subnets of one container's interface. In the map `ports`."""

    subnets: tuple[str, ...] = ()
    """CIDRs. Of all subnets in use, the container reaches only these. If there are none, it reaches everything."""
    is_open: bool = False
    """It is in the default subnet, where addresses of no subnet pass, too."""


FREE = Membership()
"""The membership of an interface that reaches everything."""


@dataclass(frozen=True, slots=True)
class IsolatedSubnet:
    """A subnet that some container is in, on any host. Containers outside it do not reach it. In the map `subnets`."""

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
