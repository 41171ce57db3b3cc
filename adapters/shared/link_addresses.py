"""Finds the peers that are public as seen from this host's interfaces, for commands, which may not import `datapath/`.

The Debian package's `preinst` carries a copy of this file; see `upgrade_check.py` for what it may import.

Source: rtnetlink(7).
"""

import os
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence

from core.private_addresses import is_in, is_private, lan_prefixes, public_zones

MESSAGE, ADDRESS, ATTRIBUTE = struct.Struct("IHHII"), struct.Struct("BBBBI"), struct.Struct("HH")
"""`nlmsghdr`, `ifaddrmsg` and `rtattr`."""
NLMSG_ERROR, NLMSG_DONE, RTM_GETADDR, NLM_F_REQUEST_DUMP = 2, 3, 22, 0x301
IFA_ADDRESS, IFA_LOCAL = 1, 2
"""On a point-to-point link, the first is the other end."""
BUFFER_SIZE = 65_536


def public_peers(addresses: Mapping[str, Sequence[str]], trusted: tuple[str, ...] = ()) -> list[str]:
    """Return the peers whose numeric addresses are all refused without a password. Raises: OSError."""
    links = link_addresses() if addresses else {}
    own = [cidr.partition("/")[0] for cidrs in links.values() for cidr in cidrs]
    prefixes, zones = lan_prefixes(links.values()), public_zones(links)

    def is_accepted(host: str) -> bool:
        return host in own or is_private(host, prefixes, zones) or is_in(host, trusted)

    return [peer for peer, hosts in addresses.items() if not any(map(is_accepted, hosts))]


def link_addresses() -> dict[int, list[str]]:
    """Return the CIDRs of each interface that has any, by index. Raises: OSError."""
    links: dict[int, list[str]] = {}
    for body in _dump():
        family, length, _, _, index = ADDRESS.unpack_from(body)
        values = dict(_records(body[ADDRESS.size :], ATTRIBUTE))
        if family in (socket.AF_INET, socket.AF_INET6):
            address = socket.inet_ntop(family, values.get(IFA_LOCAL) or values[IFA_ADDRESS])
            links.setdefault(index, []).append(f"{address}/{length}")
    return links


def _dump() -> Iterator[bytes]:
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        size = MESSAGE.size + ADDRESS.size
        kernel.send(MESSAGE.pack(size, RTM_GETADDR, NLM_F_REQUEST_DUMP, 1, 0) + bytes(ADDRESS.size))
        while True:
            for kind, body in _records(kernel.recv(BUFFER_SIZE), MESSAGE):
                if kind == NLMSG_DONE:
                    return
                if kind == NLMSG_ERROR:
                    code = -struct.unpack_from("i", body)[0]
                    raise OSError(code, os.strerror(code))
                yield body


def _records(data: bytes, header: struct.Struct) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the payload of each message or attribute. Both begin with their length and type."""
    while data:
        size, kind, *_ = header.unpack_from(data)
        yield kind, data[header.size : size]
        data = data[(size + 3) & ~3 :]
