"""Looks up and deletes nftables tables over netlink, which needs no subprocess and works where `nft` crashes."""

import struct

from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.nfnetlink.nftsocket import (
    NFT_MSG_DELTABLE,
    NFT_MSG_GETRULE,
    NFT_MSG_GETTABLE,
    nft_table_msg,
)

from datapath.netlink import client, iproute

NFTABLES: int = NFNL_SUBSYS_NFTABLES << 8
"""The upper byte of all nftables message types."""
NFNL_MSG_BATCH_BEGIN, NFNL_MSG_BATCH_END = 16, 17
NFT_TABLE = 1
"""The attribute with the table's name, which has the same number in all message types."""
NFTA_RULE_USERDATA = 7
"""The attribute in which nft stores a rule's comment."""
NFGENMSG = struct.Struct("=Bxxx")
"""`struct nfgenmsg`, with only the family."""
FAMILIES = {"inet": 1, "ip": 2, "arp": 3, "bridge": 7, "ip6": 10}
"""`NFPROTO_*`. Source: linux/netfilter.h."""


def has_table(family: str, table: str) -> bool:
    """Return whether a table exists. Raises: OSError."""
    try:
        iproute.get(NFTABLES | NFT_MSG_GETTABLE, _table(family, table), NETLINK_NETFILTER)
    except FileNotFoundError:
        return False
    return True


def table_names(family: str) -> list[str]:
    """Return the names of all tables of a family. Raises: OSError."""
    tables = client.dump(NETLINK_NETFILTER, NFTABLES | NFT_MSG_GETTABLE, NFGENMSG.pack(FAMILIES[family])).bodies
    return [client.text_of(table[NFGENMSG.size :], NFT_TABLE) for table in tables]


def count_rules(family: str, table: str, comment: str) -> int:
    """Return how many rules of a table have a comment; 0 without the table. Raises: OSError."""
    request = NFGENMSG.pack(FAMILIES[family]) + client.attribute(NFT_TABLE, table.encode() + b"\0")
    rules = client.dump(NETLINK_NETFILTER, NFTABLES | NFT_MSG_GETRULE, request).bodies
    text = comment.encode() + b"\0"
    return sum(text in client.value_of(rule[NFGENMSG.size :], NFTA_RULE_USERDATA) for rule in rules)


def delete_table(family: str, table: str) -> bool:
    """Delete a table with its content; return whether it existed. Raises: OSError."""
    payload = iproute.encode(_table(family, table))
    deletion = client.message(NFTABLES | NFT_MSG_DELTABLE, client.REQUEST | client.ACK, payload)
    try:
        client.do_batch(NETLINK_NETFILTER, transaction(deletion))
    except FileNotFoundError:
        return False
    return True


def transaction(messages: bytes = b"") -> bytes:
    """Return messages wrapped in a batch, which the kernel commits atomically."""
    payload = iproute.encode(iproute.message(nfgen_msg, res_id=NFNL_SUBSYS_NFTABLES))
    begin, end = (client.message(kind, client.REQUEST, payload) for kind in (NFNL_MSG_BATCH_BEGIN, NFNL_MSG_BATCH_END))
    return begin + messages + end


def _table(family: str, table: str) -> iproute.Message:
    return iproute.message(nft_table_msg, [("NFTA_TABLE_NAME", table)], nfgen_family=FAMILIES[family])
