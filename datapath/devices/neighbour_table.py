"""Raises the size limits of the kernel's neighbour tables (ARP and NDP), which all network namespaces share.

The default of 1,024 entries is reached when 33 containers all talk to each other, and the kernel then drops packets.
The agent calls `raise_limits` periodically to allow the default number of entries for each container. Limits are never
lowered, and use no memory until entries exist.
"""

import socket
from pathlib import Path

from core.kernel.ifnames_and_macs import HOST_IFNAME_PREFIX

SETTINGS = Path("/proc/sys/net")
DEFAULTS = {"gc_thresh3": 1024, "gc_thresh2": 512}
"""The highest comes first, so they stay in order while they are raised. `gc_thresh1` is left alone: it only sets
when unused entries begin to expire, so it causes no loss, and administrators set it to 0 on purpose. Source: arp(7)."""
STEP = 32
"""Limits are raised in advance, for this many containers at a time."""


def raise_limits() -> str:
    """Raise the limits for the containers of this host; return a warning, or an empty string.

    Only the initial network namespace has these settings; elsewhere nothing happens. Raises: OSError.
    """
    directories = [directory for ip in ("ipv4", "ipv6") if (directory := SETTINGS / ip / "neigh/default").exists()]
    if not directories:
        return ""
    containers = sum(name.startswith(HOST_IFNAME_PREFIX) for _, name in socket.if_nameindex())
    for file in (directory / name for directory in directories for name in DEFAULTS):
        limit, wanted = int(file.read_text(encoding="ascii")), DEFAULTS[file.name] * STEP * (containers // STEP + 1)
        try:
            if limit < wanted:
                file.write_text(str(wanted), encoding="ascii")
        except OSError as error:
            if file.name == "gc_thresh3" and containers**2 > limit:
                return (
                    f"{containers} containers may overflow the neighbour table ({limit} entries) and lose packets, "
                    f"and the agent cannot raise the limit ({error.strerror}): write {wanted} to {file}"
                )
    return ""
