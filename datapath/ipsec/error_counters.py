"""Reads the kernel's counters of packets that IPsec has dropped, for the metrics and `weave report`.

They cover all IPsec in the network namespace, not only weavenet's. Source: the kernel's
Documentation/networking/xfrm_proc.rst.
"""

from pathlib import Path

XFRM_STAT = Path("/proc/thread-self/net/xfrm_stat")


def esp_errors() -> dict[str, int]:
    """Return the counters by the kernel's names; empty without CONFIG_XFRM_STATISTICS. Raises: OSError."""
    try:
        lines = XFRM_STAT.read_text("ascii", errors="replace").splitlines()
    except FileNotFoundError:
        return {}
    rows = (line.split() for line in lines)
    return {row[0]: int(row[1]) for row in rows if len(row) == 2 and row[1].isdecimal()}
