"""Finds and deletes whole nftables tables through netlink, which starts no process and works where `nft` crashes.

Source: linux/netfilter/nfnetlink.h, linux/netfilter/nf_tables.h.
"""

from __future__ import annotations

import socket
import struct

from datapath.netlink import client

NETLINK_NETFILTER = 12
NFTABLES = 10
"""The netlink subsystem: the upper byte of message types."""
GET_TABLE, DELETE_TABLE, GET_GENERATION = NFTABLES << 8 | 1, NFTABLES << 8 | 2, NFTABLES << 8 | 16
GENERATION_AT = 8
"""Offset of the generation in the body of a response, behind two headers."""
BATCH_BEGIN, BATCH_END = 16, 17
NFT_TABLE = 1
"""The attribute with the table's name, in all messages."""
FAMILIES = {"inet": 1, "ip": 2, "ip6": 10}


def generation() -> int:
    """Return a number that changes whenever any table does. Raises: OSError."""
    body = client.ask(NETLINK_NETFILTER, GET_GENERATION, _header(socket.AF_UNSPEC, 0))
    return int.from_bytes(body[GENERATION_AT : GENERATION_AT + 4], "big")


def has_table(family: str, table: str) -> bool:
    """Return whether a table exists. Raises: OSError."""
    try:
        client.ask(NETLINK_NETFILTER, GET_TABLE, _table(family, table))
    except FileNotFoundError:
        return False
    return True


def delete_table(family: str, table: str) -> bool:
    """Delete a table with its content; return whether it existed. Raises: OSError."""
    deletion = client.message(DELETE_TABLE, client.REQUEST | client.ACK, _table(family, table))
    try:
        client.do_batch(NETLINK_NETFILTER, request(BATCH_BEGIN, NFTABLES) + deletion + request(BATCH_END, NFTABLES))
    except FileNotFoundError:
        return False
    return True


def request(kind: int, subsystem: int) -> bytes:
    """Return a message without attributes."""
    return client.message(kind, client.REQUEST, _header(socket.AF_UNSPEC, subsystem))


def _table(family: str, table: str) -> bytes:
    return _header(FAMILIES[family], 0) + client.attribute(NFT_TABLE, table.encode() + b"\0")


def _header(family: int, subsystem: int) -> bytes:
    """Return `struct nfgenmsg`."""
    return struct.pack("!BBH", family, 0, subsystem)
