"""IPv6 settings of one interface in this thread's network namespace.

The modules that create interfaces call this: `enable` before an interface gets IPv6 addresses, `disable` where it must
have none, and `refuse_router_advertisements` on all. Every function first checks whether the settings exist, because a
kernel may have no IPv6, and a container may have it disabled.
"""

from __future__ import annotations

import errno
from pathlib import Path

SETTINGS = Path("/proc/sys/net/ipv6/conf")
NO_DAD = 0x02
"""`IFA_F_NODAD`: skip the kernel's duplicate address detection, so that an address is usable at once. The ring gives it
to one container only. Detection would not find a duplicate on the other side of a partition, and would delay every
start by a second."""


def refuse_router_advertisements(ifname: str) -> None:
    """Ignore router advertisements, because any container could change the routes of all others and of the host by one.

    Source: CVE-2020-10749 and CVE-2020-11091, of which Weave Net 2.6.3 says to set `accept_ra`. Raises: OSError.
    """
    if accepts_router_advertisements(ifname):
        _set(ifname, "accept_ra", "0")


def accepts_router_advertisements(ifname: str) -> bool:
    """Say whether router advertisements can change addresses or routes. Raises: OSError."""
    return (SETTINGS / ifname).exists() and _get(ifname, "accept_ra") != "0"


def disable(ifname: str) -> None:
    """Disable IPv6, so that the interface gives itself no address. Raises: OSError."""
    if (SETTINGS / ifname).exists():
        _set(ifname, "disable_ipv6", "1")


def omit_link_local_address(ifname: str) -> None:
    """Keep an interface from giving itself an address when it comes up. Raises: OSError."""
    _set(ifname, "addr_gen_mode", "1")


def enable(ifname: str) -> None:
    """Prepare an interface for IPv6 addresses. Raises: OSError; EAFNOSUPPORT where there is no IPv6.

    Docker disables IPv6 in containers whose own network has none. Besides, the kernel would remove all IPv6 addresses
    whenever the interface goes down, unlike those of IPv4.
    """
    if not (SETTINGS / ifname).exists():
        raise OSError(errno.EAFNOSUPPORT, f"there is no IPv6 on {ifname}")
    refuse_router_advertisements(ifname)
    _set(ifname, "keep_addr_on_down", "1")
    if _get(ifname, "disable_ipv6") != "0":
        _set(ifname, "disable_ipv6", "0")


def _get(ifname: str, name: str) -> str:
    return (SETTINGS / ifname / name).read_text(encoding="ascii").strip()


def _set(ifname: str, name: str, value: str) -> None:
    (SETTINGS / ifname / name).write_text(value, encoding="ascii")
