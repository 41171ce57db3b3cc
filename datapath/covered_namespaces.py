"""Notices when a container whose policies cover all interfaces gets another veth pair, for `datapath.monitor`."""

from collections.abc import Callable, Iterable

from pyroute2.netlink.rtnl.ifinfmsg import IFF_LOWER_UP

from core.kernel.scope import NOTHING, Part
from datapath.netlink import interfaces
from datapath.netlink.interfaces import IFINFOMSG, Interface


class CoveredNamespaces:
    """Follows the namespaces in which the veth pairs end.

    The kernel does not report that a pair's other end has moved, but it does report the carrier that follows.
    """

    def __init__(self, is_covered: Callable[[int], bool]) -> None:
        """`is_covered` is asked about the ifindex of a pair's host end."""
        self._is_covered = is_covered
        self._pairs: dict[int, tuple[str, int]] = {}
        """By ifindex, the name of each pair that has had a carrier, and the ID of its namespace."""

    def set_links(self, links: Iterable[Interface]) -> None:
        """Replace all that is known."""
        self._pairs = {
            link.index: (link.name, link.peer_netns_id)
            for link in links
            if link.peer_netns_id is not None and link.flags & IFF_LOWER_UP
        }

    def link_deleted(self, body: bytes) -> None:
        """Process an RTM_DELLINK message."""
        self._pairs.pop(IFINFOMSG.unpack_from(body)[2], None)

    def link_changed(self, body: bytes) -> Part:
        """Process an RTM_NEWLINK message; return the covered interfaces whose container has just got this pair."""
        _, _, index, flags, _ = IFINFOMSG.unpack_from(body)
        if index in self._pairs or not flags & IFF_LOWER_UP:
            return NOTHING
        link = interfaces.parse(body)
        if link.peer_netns_id is None:
            return NOTHING
        self._pairs[index] = (link.name, link.peer_netns_id)
        siblings = {other: name for other, (name, netns_id) in self._pairs.items() if netns_id == link.peer_netns_id}
        return Part(tuple(name for other, name in siblings.items() if self._is_covered(other)))
