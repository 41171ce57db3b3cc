"""Makes room in the kernel's neighbour tables (ARP, and its IPv6 counterpart), which all containers share.

The default limit of 1,024 entries is meant for one machine. It is reached when 33 containers all talk to each other,
and then the kernel drops packets. So the agent calls `raise_limits` now and then, and each container gets the room of a
machine. Limits are never lowered. They cost no memory until entries exist.
"""

from __future__ import annotations

import socket
from pathlib import Path

from core.kernel.desired import HOST_IFNAME_PREFIX

SETTINGS = Path("/proc/sys/net")
DEFAULTS = {"gc_thresh3": 1024, "gc_thresh2": 512}
"""The highest comes first, so they stay in order while they are raised. `gc_thresh1` is left alone: it only says
when unused entries begin to expire, so it causes no loss, and administrators set it to 0 on purpose. Source: arp(7)."""
STEP = 32
"""Room is made for so many containers at a time, ahead of need."""


def raise_limits() -> str:
    """Raise the limits for the containers of this host; return what is wrong, empty if nothing is.

    Only the machine's first network namespace has these settings; elsewhere nothing happens. Raises: OSError.
    """
    folders = [folder for ip in ("ipv4", "ipv6") if (folder := SETTINGS / ip / "neigh/default").exists()]
    if not folders:
        return ""
    containers = sum(name.startswith(HOST_IFNAME_PREFIX) for _, name in socket.if_nameindex())
    for file in (folder / name for folder in folders for name in DEFAULTS):
        limit, wanted = int(file.read_text(encoding="ascii")), DEFAULTS[file.name] * STEP * (containers // STEP + 1)
        try:
            if limit < wanted:
                file.write_text(str(wanted), encoding="ascii")
        except OSError as error:
            if file.name == "gc_thresh3" and containers**2 > limit:
                return (
                    f"{containers} containers may overflow the kernel's table of {limit} neighbours and lose packets, "
                    f"and the agent cannot raise the limit ({error.strerror}): write {wanted} to {file}"
                )
    return ""
