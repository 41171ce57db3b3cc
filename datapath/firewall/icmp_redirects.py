"""Keeps an exposed host from sending ICMP redirects on our bridge.

Translated packets enter and leave the host's stack through the bridge. NAT discards the redirects for them, but they
use up the client's rate limit for ICMP errors, so it would not learn that a service rejects it.

The kernel sends redirects if they are enabled for the device or for `all`. Both functions raise OSError.
"""

import os
from pathlib import Path

ALL = "all"
SETTINGS = Path("/proc/sys/net/ipv4/conf")


def can_be_disabled(device: str) -> bool:
    """Return whether redirects are enabled for a device, or for `ALL`, and this process may change that."""
    file = SETTINGS / device / "send_redirects"
    return os.access(file, os.W_OK) and file.read_text(encoding="ascii").strip() != "0"


def disable(device: str) -> None:
    """Disable redirects, unless the device is missing or its sysctl is read-only."""
    if can_be_disabled(device):
        (SETTINGS / device / "send_redirects").write_text("0", encoding="ascii")
