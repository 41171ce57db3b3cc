"""Finds the bridges that `weave attach-bridge` has connected to ours, by the names of their veth pairs."""

from datapath.netlink.interfaces import Interface, find, interfaces

OURS, THEIRS = "vethwebl", "vethwebg"
"""Prefixes for the names of the two ends; the other bridge's name follows. Source: Weave Net."""
NAME_SIZE_MAX = 15


def attached_bridges() -> list[Interface]:
    """Return the bridges that are connected to ours. Raises: OSError."""
    # A host may have thousands of interfaces, but has few bridges.
    candidates = (link for link in interfaces(kind="bridge") if len(THEIRS + link.name) <= NAME_SIZE_MAX)
    return [link for link in candidates if (end := find(THEIRS + link.name)) is not None and end.master == link.index]
