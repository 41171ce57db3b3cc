"""Decides whether a service may start on a host that lacks the files of a read-only mount.

Docker creates a missing volume or directory without a word, and the service then serves an empty library.
"""

from enum import Enum


class Origin(Enum):
    """Where a service that a placement gives to this host has been so far."""

    THIS_HOST = "on this host"
    NEW = "nowhere"
    OTHER_HOST = "on another host"
    UNKNOWN = "this is the host's first placement, and another host that runs the project may have given the service up"


class Stock(Enum):
    """What this host has of a read-only mount."""

    PRESENT = "present"
    WRITTEN = "written by a service"
    """The rules for data and for shared files then apply."""
    EMPTY = "empty"
    MISSING = "missing"


LACKING: dict[Origin, tuple[Stock, ...]] = {
    Origin.THIS_HOST: (),
    Origin.NEW: (),
    Origin.OTHER_HOST: (Stock.EMPTY, Stock.MISSING),
    # A new installation may well read an empty directory of its checkout.
    Origin.UNKNOWN: (Stock.MISSING,),
}
"""The states in which the service would see fewer files than it has so far."""
