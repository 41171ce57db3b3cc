"""Deletes stale UDP entries from the kernel's connection tracking table, and looks up how NAT translates a packet.

All packets of a tracked flow get the NAT mapping of its first packet. A TCP connection keeps its backend until it
closes, but a UDP flow never closes: a client that keeps sending would stay bound to a removed backend, or to none even
after one was added. The DNAT tables therefore call `delete_stale_udp` when the backends of a port change.

Requests use pyroute2's ctnetlink messages. Its `Conntrack` class would create an event loop for every entry.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Sequence
from pathlib import Path

from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_CTNETLINK
from pyroute2.netlink.nfnetlink.nfctsocket import IPCTNL_MSG_CT_DELETE, IPCTNL_MSG_CT_GET, NFCTAttrTuple, nfct_msg

from datapath.netlink import iproute

AddressPort = tuple[str, int]
CT_GET, CT_DELETE = (NFNL_SUBSYS_CTNETLINK << 8 | command for command in (IPCTNL_MSG_CT_GET, IPCTNL_MSG_CT_DELETE))
COUNT = Path("/proc/sys/net/netfilter/nf_conntrack_count")
"""The number of entries. The file exists once the kernel has loaded conntrack."""
COUNT_MAX = COUNT.with_name("nf_conntrack_max")
NO_VXLAN = bytes(8)
"""A VXLAN header without the VNI flag, which every VXLAN device drops."""


def delete_stale_udp(ports: Sequence[int], is_stale: Callable[[AddressPort, AddressPort], bool]) -> None:
    """Delete stale entries of UDP flows to local ports.

    `is_stale` receives the original destination and the backend that replies. The cost is about 1 ms for each flow to
    the port, or up to 0.3 ms for every other UDP flow if there are several ports.

    Raises: OSError.
    """
    if not ports:
        return
    for family in (socket.AF_INET, socket.AF_INET6):
        for entry in _udp_entries(family, ports[0] if len(ports) == 1 else None):
            original = NFCTAttrTuple.from_netlink(family, entry.get_attr("CTA_TUPLE_ORIG"))
            # Kernels before 5.8 ignore the dump filter.
            if original.proto != socket.IPPROTO_UDP or original.dport not in ports:
                continue
            reply = NFCTAttrTuple.from_netlink(family, entry.get_attr("CTA_TUPLE_REPLY"))
            destination, backend = (original.daddr, original.dport), (reply.saddr, reply.sport)
            if is_stale(destination, backend) and _is_local(family, original.daddr):
                with contextlib.suppress(FileNotFoundError):
                    iproute.execute(CT_DELETE, _request(family, original), NETLINK_NETFILTER)


def _udp_entries(family: int, port: int | None) -> list[iproute.Message]:
    """Return the entries of UDP flows to one port, or to all. Raises: OSError."""
    match = NFCTAttrTuple(family, proto=socket.IPPROTO_UDP, dport=port)
    attributes = [("CTA_TUPLE_ORIG", {"attrs": match.attrs()})]
    # `attrs` has set the flags.
    attributes.append(("CTA_FILTER", {"attrs": [("CTA_FILTER_ORIG_FLAGS", match.flags)]}))
    return iproute.dump(CT_GET, iproute.message(nfct_msg, attributes, nfgen_family=family), NETLINK_NETFILTER)


def _request(family: int, original: NFCTAttrTuple) -> iproute.Message:
    return iproute.message(nfct_msg, [("CTA_TUPLE_ORIG", {"attrs": original.attrs()})], nfgen_family=family)


def _is_local(family: int, address: str) -> bool:
    """Return whether an address belongs to this host, by trying to bind to it."""
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        try:
            sock.bind((address, 0))
        except OSError:
            return False
    return True


def may_track() -> bool:
    """Return whether conntrack is loaded. Without it, no rule can perform NAT."""
    return COUNT.exists()


def usage() -> tuple[int, int]:
    """Return the number of entries and its limit, which is 0 if there is none. Raises: OSError."""
    return int(COUNT.read_text(encoding="ascii")), int(COUNT_MAX.read_text(encoding="ascii"))


def trace(address: str, port: int, mark: int) -> tuple[str, tuple[str, str] | None]:
    """Send a test packet to a neighbour's VXLAN port to find out how this host's NAT rules translate it.

    Return the source address before NAT, and the source and destination addresses of the reply tuple. The latter are
    None if the packet is not tracked.

    Raises: OSError; EPERM if a rule drops the packet.
    """
    family, _, _, _, destination = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        sock.connect(destination)
        sock.send(NO_VXLAN)
        (source, source_port), target = sock.getsockname()[:2], sock.getpeername()[0]
    original = NFCTAttrTuple(family, source, target, socket.IPPROTO_UDP, source_port, port)
    try:
        entry = iproute.get(CT_GET, _request(family, original), NETLINK_NETFILTER)
    except FileNotFoundError:
        return source, None
    reply = NFCTAttrTuple.from_netlink(family, entry.get_attr("CTA_TUPLE_REPLY"))
    return source, (reply.saddr, reply.daddr)
