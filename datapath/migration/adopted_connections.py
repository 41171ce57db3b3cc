"""Keeps the open connections of pods working when their node is migrated from Weave Net.

weavenet's eBPF programs track connections in maps of their own (`bpf/conntrack.h`), which lack those that began under
Weave Net. This module copies them from conntrack into the maps. Without an entry, the programs would have to
guess which end is the client, so a network policy could block an allowed connection. They would also deliver replies
from a service's backend without reversing kube-proxy's DNAT, and the client would respond with a TCP reset.
"""

import errno
import os
import socket
import struct
from collections.abc import Collection, Iterator

from pyroute2.netlink.nfnetlink.nfctsocket import IPS_SEEN_REPLY

from datapath.bpf import connection_maps, syscall, tc_filters
from datapath.bpf.connection_maps import ESTABLISHED, FLOW, FLOWS, NEW, OPEN
from datapath.bpf.policy_maps import HOME_SIZE
from datapath.firewall import conntrack
from datapath.firewall.conntrack import CTA_STATUS, CTA_TUPLE_ORIG, CTA_TUPLE_REPLY, End
from datapath.netlink.client import attributes, value_of
from datapath.netlink.interfaces import find_created

END_A, END_B = 1, 2
HAS_FLOWS_AT = 4
"""In `struct host_state`."""
MAPPED = bytes(10) + b"\xff\xff"
CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE = 4, 1, 1
OPEN_STATES = (b"\x03", b"\x04", b"\x05")
"""ESTABLISHED, FIN_WAIT and CLOSE_WAIT, in which an end may still send. Source: linux/netfilter/nf_conntrack_tcp.h."""


def adopt(overlay_port: str, addresses: Collection[str]) -> None:
    """Record the answered TCP, UDP and SCTP connections of these IPv4 addresses. Raises: OSError."""
    maps = tc_filters.attached_maps(find_created(overlay_port).index)
    try:
        if ESTABLISHED not in maps:
            raise OSError(errno.EAGAIN, f"{overlay_port} has no eBPF programs yet")
        for key, flow, state in _entries(frozenset(map(socket.inet_aton, addresses))):
            for name in (FLOWS, ESTABLISHED) if state == OPEN else (FLOWS,):
                syscall.map_update(maps[name], key, flow)
        home = bytearray(syscall.map_lookup(maps["home"], bytes(4), HOME_SIZE) or bytes(HOME_SIZE))
        struct.pack_into("<I", home, HAS_FLOWS_AT, 1)
        syscall.map_update(maps["home"], bytes(4), bytes(home))
    finally:
        for fd in maps.values():
            os.close(fd)


def _entries(local: frozenset[bytes]) -> Iterator[tuple[bytes, bytes, int]]:
    """Yield each entry's key and value, and the TCP state of its ends."""
    if not conntrack.may_track():
        return
    for unparsed in conntrack.entries(socket.AF_INET):
        entry = attributes(unparsed, CTA_STATUS)
        if not int.from_bytes(entry.get(CTA_STATUS, b""), "big") & IPS_SEEN_REPLY:
            continue
        protocol, source, dialled = conntrack.parse_tuple(entry[CTA_TUPLE_ORIG])
        _, server, seen_source = conntrack.parse_tuple(entry[CTA_TUPLE_REPLY])
        if not source[1] or not local.intersection((source[0], server[0])):
            continue
        state = OPEN if protocol == socket.IPPROTO_TCP and _is_open(unparsed) else NEW
        if (source, dialled) != (seen_source, server):
            yield *_entry(protocol, source, dialled, state, is_translated=False), state
        is_translated = dialled != server and seen_source[0] in local
        yield *_entry(protocol, seen_source, server, state, is_translated=is_translated), state


def _is_open(tcp_entry: bytes) -> bool:
    tcp = value_of(value_of(tcp_entry, CTA_PROTOINFO), CTA_PROTOINFO_TCP)
    return value_of(tcp, CTA_PROTOINFO_TCP_STATE) in OPEN_STATES


def _entry(protocol: int, source: End, server: End, state: int, *, is_translated: bool) -> tuple[bytes, bytes]:
    """Return a `struct flow_key` and a `struct flow`. Its epoch is 0, so policies judge the next packet."""
    # The programs compare addresses as little-endian numbers.
    opener = END_B if source[0][::-1] > server[0][::-1] else END_A
    a, b = (source, server) if opener == END_A else (server, source)
    key = MAPPED + a[0] + MAPPED + b[0] + a[1] + b[1] + struct.pack("<I", protocol)
    return key, FLOW.pack(opener if is_translated else 0, connection_maps.now(), opener, state, state)
