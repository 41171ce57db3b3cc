"""Encodes the records that share the alias (IFLA_IFALIAS) of a container's interface.

They are the list of our addresses (`address_list.py`) and the bandwidth limits (`bandwidth_limits.py`):

    by weave:DIGEST,DIGEST,limits=RATE/BURST/RATE/BURST
"""

from dataclasses import dataclass

from datapath.netlink import changes
from datapath.netlink.changes import ALIAS_SIZE_MAX
from datapath.netlink.interfaces import Interface

PREFIX = "by weave:"
"""Differs from our other aliases, because an agent may run inside a container and use this interface as its uplink."""
ALL = "all"
"""Replaces a list that would not fit: one of more than 49 addresses, or of more than 36 beside the largest limits."""
LIMITS_PREFIX = "limits="


@dataclass(frozen=True, slots=True)
class Records:
    """The content of an alias."""

    digests: tuple[str, ...] = (ALL,)
    """Those of our addresses, or `ALL`."""
    limits: tuple[int, ...] = ()


def read(link: Interface) -> Records:
    """Return the records of an interface. Without a list, all its addresses are ours."""
    if not link.alias.startswith(PREFIX):
        return Records()
    digests, _, limits = link.alias.removeprefix(PREFIX).partition(LIMITS_PREFIX)
    return Records(tuple(filter(None, digests.split(","))), _numbers(limits.split("/")))


def write(link: Interface, records: Records) -> None:
    """Replace the records of an interface, which must have been read since they last changed. Raises: OSError."""
    limits = [LIMITS_PREFIX + "/".join(map(str, records.limits))] if records.limits else []
    alias = PREFIX + ",".join((*records.digests, *limits))
    if len(alias) > ALIAS_SIZE_MAX:
        alias = PREFIX + ",".join((ALL, *limits))
    if alias != link.alias:
        changes.set_alias(link.index, alias)


def _numbers(texts: list[str]) -> tuple[int, ...]:
    return tuple(map(int, texts)) if all(text.isdecimal() for text in texts) else ()
