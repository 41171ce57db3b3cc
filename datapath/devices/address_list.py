"""Records which addresses weavenet has added to a container's interface, so that it never removes any others.

Programs in the container, such as keepalived, may add addresses of their own. Ours are listed in the interface's alias
(IFLA_IFALIAS), so the list lives as long as the interface, even if the agent's database is lost. An address enters the
list before it is added to the interface, and leaves the list only after it has been removed from the interface.

The kernel's own ways to tag an address are unsuitable: address labels do not exist for IPv6, and IFA_PROTO needs Linux
5.18.

All functions must be called in the container's network namespace.
"""

import ipaddress
from base64 import b64encode
from collections.abc import Iterable
from dataclasses import replace
from hashlib import blake2b

from datapath.devices import container_alias
from datapath.netlink.interfaces import SCOPE_UNIVERSE, Interface, addresses


def is_there(link: Interface) -> bool:
    """Return whether an interface has a list. One that Weave Net has created has none."""
    return link.alias.startswith(container_alias.PREFIX)


def ours(link: Interface) -> tuple[str, ...]:
    """Return our CIDRs on an interface; all its CIDRs if there is no list. Raises: OSError."""
    cidrs = tuple(item.cidr for item in addresses(link.index) if item.scope == SCOPE_UNIVERSE)
    listed = container_alias.read(link).digests
    return tuple(cidr for cidr in cidrs if container_alias.ALL in listed or _digest(cidr) in listed)


def write(link: Interface, cidrs: Iterable[str]) -> None:
    """Replace the list. Raises: OSError."""
    container_alias.write(link, replace(container_alias.read(link), digests=tuple(dict.fromkeys(map(_digest, cidrs)))))


def _digest(cidr: str) -> str:
    """Return a four-character hash of an address. An alias can hold only five full IPv6 addresses."""
    return b64encode(blake2b(ipaddress.ip_interface(cidr).exploded.encode(), digest_size=3).digest()).decode()
