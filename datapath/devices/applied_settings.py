"""Records on the host end of a veth pair what the agent has applied to the container end.

The records live as long as the pair, survive the agent and its journal, and are out of the container's reach. Each is
one alternative name of the link, because the alias identifies the container, and because the kernel adds and deletes
these names one by one:

    vethwepl1a2b3c4,address,10.32.0.7+12

Alternative names must be unique on the host, hence the link's name. Tools reject `/` and `:` in them.

The names are part of the link's entry in every dump. The kernel ends a dump at an entry that exceeds the reader's
buffer, which is one page in glibc and Go, and `getifaddrs` then repeats its request for ever. Callers must therefore
keep `size_bytes` within `SIZE_MAX_BYTES`.

Source: ip-link(8), "ip link property" (Linux 5.5).
"""

import errno
import socket
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from datapath.netlink import client, interfaces
from datapath.netlink.client import ATTRIBUTE, attribute, nested
from datapath.netlink.interfaces import IFINFOMSG, IFLA_IFNAME, WITHOUT_STATISTICS, Interface

RTM_GETLINK, RTM_NEWLINKPROP, RTM_DELLINKPROP = 18, 108, 109
IFLA_PROP_LIST, IFLA_ALT_IFNAME = 52, 53
"""Source: linux/rtnetlink.h, linux/if_link.h."""
SIZE_MAX_BYTES = 1_024
"""A page holds an entry of about 3,700 bytes. A bridge port needs up to 2,200 of them, and more with each kernel."""
SEPARATOR = ","
ESCAPE, UNESCAPE = str.maketrans("/:", "+_"), str.maketrans("+_", "/:")

Record = tuple[str, ...]
"""A kind, and its values."""


@dataclass(slots=True)
class AppliedSettings:
    """A host end and its records. The methods that change them can raise OSError."""

    link: Interface
    records: list[Record]

    def values(self, kind: str) -> list[tuple[str, ...]]:
        """Return the values of all records of one kind."""
        return [record[1:] for record in self.records if record[0] == kind]

    def size_bytes(self, records: Iterable[Record]) -> int:
        """Return how much these records add to the link's entry in a dump."""
        return sum(len(self._attribute(record)) for record in records)

    def add(self, *records: Record) -> None:
        """Add those records that are missing."""
        missing = [record for record in records if record not in self.records]
        self._send(RTM_NEWLINKPROP, missing)
        self.records += missing

    def discard(self, *records: Record) -> None:
        """Delete those records that exist."""
        self._send(RTM_DELLINKPROP, [record for record in records if record in self.records])
        self.records = [record for record in self.records if record not in records]

    def _send(self, command: int, records: list[Record]) -> None:
        if not records:
            return
        properties = nested(IFLA_PROP_LIST, *map(self._attribute, records))
        head = IFINFOMSG.pack(socket.AF_UNSPEC, 0, self.link.index, 0, 0)
        client.do(socket.NETLINK_ROUTE, command, 0, head + properties)

    def _attribute(self, record: Record) -> bytes:
        name = SEPARATOR.join((self.link.name, *record)).translate(ESCAPE)
        return attribute(IFLA_ALT_IFNAME, f"{name}\0".encode())


def read(host_ifname: str) -> AppliedSettings | None:
    """Return a link with its records; None if there is no such link. Raises: OSError."""
    request = IFINFOMSG.pack(socket.AF_UNSPEC, 0, 0, 0, 0) + attribute(IFLA_IFNAME, f"{host_ifname}\0".encode())
    try:
        body = client.get(socket.NETLINK_ROUTE, RTM_GETLINK, request + WITHOUT_STATISTICS)
    except OSError as error:
        if error.errno == errno.ENODEV:
            return None
        raise
    prefix = host_ifname + SEPARATOR
    names = _alternative_names(client.value_of(body[IFINFOMSG.size :], IFLA_PROP_LIST))
    texts = (name.removeprefix(prefix).translate(UNESCAPE) for name in names if name.startswith(prefix))
    return AppliedSettings(interfaces.parse(body), [tuple(text.split(SEPARATOR)) for text in texts])


def _alternative_names(properties: bytes) -> Iterator[str]:
    """Yield the names in IFLA_PROP_LIST, which repeats one type of attribute."""
    at = 0
    while at < len(properties):
        length, kind = ATTRIBUTE.unpack_from(properties, at)
        if kind == IFLA_ALT_IFNAME:
            yield properties[at + ATTRIBUTE.size : at + length].rstrip(b"\0").decode(errors="replace")
        at += length + -length % 4
