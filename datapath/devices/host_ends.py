"""Lists the host ends of container interfaces for `datapath.driver`, without omitting one that exists.

The agent releases the addresses and names of a libnetwork pair that is missing from a dump, and cannot undo that.
"""

from collections.abc import Iterable
from dataclasses import replace

from datapath.devices import libnetwork_veth
from datapath.netlink import changes, interfaces
from datapath.netlink.interfaces import Interface


class HostEnds:
    """Reads veth devices. All methods can raise OSError."""

    def __init__(self) -> None:
        self._libnetwork: dict[int, Interface] = {}
        """The host ends of libnetwork pairs as they were last read, by index."""

    def every(self, attached: Iterable[int]) -> list[Interface]:
        """Return all veth devices; `attached` are the indexes that the eBPF maps know.

        On a busy host, every attempt at a dump may be interrupted and skip some, so these are looked up one by one.
        """
        links = {link.index: link for link in interfaces.interfaces(kind="veth")}
        for index in (*attached, *self._libnetwork):
            if index not in links and (link := interfaces.find_by_index(index)) is not None:
                links[index] = link
        self._libnetwork = {index: link for index, link in self._libnetwork.items() if index in links}
        return [self._with_alias(link) for link in links.values() if link.kind == "veth"]

    def named(self, names: Iterable[str]) -> list[Interface]:
        """Return the veth devices with these names that exist."""
        links = map(interfaces.find, names)
        return [self._with_alias(link) for link in links if link is not None and link.kind == "veth"]

    def _with_alias(self, link: Interface) -> Interface:
        """Restore the alias of a libnetwork pair that another program has overwritten."""
        if libnetwork_veth.is_ours(link):
            self._libnetwork[link.index] = link
        elif (known := self._libnetwork.get(link.index)) and (known.name, known.mac) == (link.name, link.mac):
            changes.set_link(link.index, ifalias=known.alias)
            return replace(link, alias=known.alias)
        return link
