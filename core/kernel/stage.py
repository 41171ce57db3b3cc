"""Defines the order in which devices, firewall rules and addresses are created in the kernel.

Removal uses the reverse order. `core.kernel.plan` sorts by it.
"""

from enum import IntEnum


class Stage(IntEnum):
    """Ascending. A container's interface comes up last, so it carries no traffic before its firewall rules and policies
    exist."""

    FIREWALL = 1
    DEVICE = 2
    IDENTITY = 3
    TUNNEL = 4
    ROUTE = 5
    ENDPOINT = 6
    ADDRESS = 7
    UP = 8
