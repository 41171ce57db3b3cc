"""Tells our addresses on a container's interface from those that the container has added, as keepalived does.

The alias of the inner end lists ours, so the list lasts as long as the interface, whatever happens to the journal. An
address is listed before it is added, and until it is removed. Labels would not do: IPv6 has none. `IFA_PROTO` needs
Linux 5.18. `datapath.devices.container_interfaces` calls this in the container's namespace.
"""

from __future__ import annotations

import ipaddress
from base64 import b64encode
from collections.abc import Iterable
from hashlib import blake2b

from datapath.devices.interfaces import SCOPE_UNIVERSE, Interface, addresses
from datapath.netlink import changes

PREFIX = "by weave:"
"""Does not begin like our other aliases: an agent may run inside a container, and use this interface as its link."""
ALL = f"{PREFIX}all"
"""Stands for a list that is too long, with more than 49 addresses."""
ALIAS_SIZE_MAX = 254
"""The kernel's limit, minus the terminating zero that pyroute2 sends."""


def is_there(link: Interface) -> bool:
    """Say whether an interface has a list. Versions up to 0.4.0 write none."""
    return link.alias.startswith(PREFIX)


def ours(link: Interface) -> tuple[str, ...]:
    """Return our CIDRs on an interface; all that it has if there is no list. Raises: OSError."""
    found = tuple(item.cidr for item in addresses(link.index) if item.scope == SCOPE_UNIVERSE)
    if not is_there(link) or link.alias == ALL:
        return found
    listed = link.alias.removeprefix(PREFIX).split(",")
    return tuple(cidr for cidr in found if _digest(cidr) in listed)


def write(link: Interface, cidrs: Iterable[str]) -> None:
    """Replace the list. Raises: OSError."""
    alias = PREFIX + ",".join(dict.fromkeys(map(_digest, cidrs)))
    if alias != link.alias:
        changes.set_link(link.index, ifalias=alias if len(alias) <= ALIAS_SIZE_MAX else ALL)


def _digest(cidr: str) -> str:
    """Return four characters for an address: an alias has room for only five IPv6 addresses in full."""
    return b64encode(blake2b(ipaddress.ip_interface(cidr).exploded.encode(), digest_size=3).digest()).decode()
