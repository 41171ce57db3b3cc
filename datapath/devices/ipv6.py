"""Reads and sets per-interface IPv6 sysctls in the calling thread's network namespace.

Call `enable` before adding IPv6 addresses, `disable` on interfaces that must have none, and
`refuse_router_advertisements` on all. The sysctls are missing if the kernel has no IPv6 or the MTU is below 1280.
"""

import errno
from pathlib import Path

SETTINGS = Path("/proc/sys/net/ipv6/conf")
NO_DAD = 0x02
"""`IFA_F_NODAD`: skip duplicate address detection, so that an address is usable immediately. The ring allocates each
address only once. DAD would miss a duplicate across a partition, and delay every container start by a second."""


def refuse_router_advertisements(ifname: str) -> None:
    """Ignore router advertisements, with which any container could hijack the routes of its neighbours.

    Source: CVE-2020-10749 and CVE-2020-11091, which Weave Net 2.6.3 fixed the same way. Raises: OSError.
    """
    if accepts_router_advertisements(ifname):
        _set(ifname, "accept_ra", "0")


def accepts_router_advertisements(ifname: str) -> bool:
    """Return whether router advertisements can change addresses or routes. Raises: OSError."""
    return (SETTINGS / ifname).exists() and _get(ifname, "accept_ra") != "0"


def skip_duplicate_address_detection(ifname: str) -> None:
    """Make the link-local address usable as soon as the interface comes up. Raises: OSError.

    While that address is tentative, the kernel cannot resolve the neighbours to which it forwards packets.
    """
    if (SETTINGS / ifname).exists():
        _set(ifname, "accept_dad", "0")


def disable(ifname: str) -> None:
    """Disable IPv6, so that the interface gets no link-local address. Raises: OSError."""
    if (SETTINGS / ifname).exists():
        _set(ifname, "disable_ipv6", "1")


def undo_disable(ifname: str) -> None:
    """Enable IPv6 again, and change nothing else. The interface gets a link-local address. Raises: OSError."""
    if (SETTINGS / ifname).exists():
        _set(ifname, "disable_ipv6", "0")


def is_enabled(ifname: str) -> bool:
    """Return whether an interface sends and receives IPv6 packets. Raises: OSError."""
    return (SETTINGS / ifname).exists() and _get(ifname, "disable_ipv6") == "0"


def omit_link_local_address(ifname: str) -> None:
    """Stop an interface from generating a link-local address when it comes up. Raises: OSError."""
    _set(ifname, "addr_gen_mode", "1")


def enable(ifname: str) -> None:
    """Prepare an interface for IPv6 addresses. Raises: OSError; EAFNOSUPPORT where there is no IPv6.

    Docker disables IPv6 in containers whose own network has none. Besides, the kernel would remove all IPv6 addresses
    whenever the interface goes down, unlike those of IPv4.
    """
    if not (SETTINGS / ifname).exists():
        raise OSError(errno.EAFNOSUPPORT, f"IPv6 is unavailable on {ifname}")
    refuse_router_advertisements(ifname)
    _set(ifname, "keep_addr_on_down", "1")
    if not is_enabled(ifname):
        undo_disable(ifname)


def _get(ifname: str, name: str) -> str:
    return (SETTINGS / ifname / name).read_text(encoding="ascii").strip()


def _set(ifname: str, name: str, value: str) -> None:
    (SETTINGS / ifname / name).write_text(value, encoding="ascii")
