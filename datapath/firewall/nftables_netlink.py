"""Reads the layout of nftables tables over netlink, and deletes tables. That starts no process, and works where `nft`
crashes. All functions can raise OSError.

Source: linux/netfilter/nf_tables.h.
"""

import errno
import struct
from dataclasses import dataclass
from typing import NamedTuple

from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.nfnetlink.nftsocket import (
    NFT_MSG_DELTABLE,
    NFT_MSG_GETCHAIN,
    NFT_MSG_GETRULE,
    NFT_MSG_GETSET,
    NFT_MSG_GETTABLE,
)

from datapath.firewall.hooks import Hook
from datapath.netlink import client, iproute

NFTABLES: int = NFNL_SUBSYS_NFTABLES << 8
"""The upper byte of all nftables message types."""
NFNL_MSG_BATCH_BEGIN, NFNL_MSG_BATCH_END = 16, 17
NFT_TABLE = 1
"""The attribute with the table's name, which has the same number in all message types."""
NFTA_TABLE_FLAGS, NFT_TABLE_F_DORMANT = 2, 0x1
NFTA_CHAIN_NAME, NFTA_CHAIN_HOOK, NFTA_CHAIN_POLICY, NFTA_CHAIN_TYPE = 3, 4, 5, 7
NFTA_HOOK_HOOKNUM, NFTA_HOOK_PRIORITY, NF_ACCEPT = 1, 2, 1
NFTA_RULE_CHAIN, NFTA_RULE_USERDATA, NFTNL_UDATA_RULE_COMMENT = 2, 7, 0
NFTA_SET_NAME, NFTA_SET_FLAGS, NFT_SET_ANONYMOUS, NFT_SET_MAP = 2, 3, 0x1, 0x8
NFGENMSG = struct.Struct("=Bxxx")
"""`struct nfgenmsg`, with only the family."""
FAMILIES = {"inet": 1, "ip": 2, "arp": 3, "bridge": 7, "ip6": 10}
"""`NFPROTO_*`. Source: linux/netfilter.h."""
HOOKS, ARP_HOOKS = ("prerouting", "input", "forward", "output", "postrouting"), ("input", "output")
"""In the order of their numbers."""
NO_TABLE = (errno.ENOENT, errno.EOPNOTSUPP, errno.EPROTONOSUPPORT, errno.EAFNOSUPPORT, errno.EINVAL)
"""A table does not exist, or the kernel has no nftables."""


class ChainHeader(NamedTuple):
    """The settings of a base chain, as the kernel numbers them."""

    kind: str
    hook: int
    priority: int
    policy: int


class ChainLayout(NamedTuple):
    """An installed chain."""

    header: ChainHeader | None
    """None for a chain without a hook."""
    comments: tuple[str, ...]
    """The comment of each rule, in order."""


@dataclass(frozen=True, slots=True)
class Layout:
    """All that a table consists of, apart from the expressions of its rules and the elements of its sets."""

    chains: dict[str, ChainLayout]
    sets: dict[str, str]
    """By name, `set` or `map`."""
    is_dormant: bool = False


def header_of(family: str, hook: Hook | None) -> ChainHeader | None:
    """Return what the kernel reports for one of our chains."""
    if hook is None:
        return None
    return ChainHeader(hook.kind, (ARP_HOOKS if family == "arp" else HOOKS).index(hook.name), hook.priority, NF_ACCEPT)


def has_table(family: str, table: str) -> bool:
    """Return whether a table exists."""
    return _table_flags(family, table) is not None


def table_names(family: str) -> list[str]:
    """Return the names of all tables of a family."""
    tables = client.dump(NETLINK_NETFILTER, NFTABLES | NFT_MSG_GETTABLE, NFGENMSG.pack(FAMILIES[family])).bodies
    return [client.text_of(table[NFGENMSG.size :], NFT_TABLE) for table in tables]


def read_layout(family: str, table: str) -> Layout | None:
    """Return the layout of a table; None if it does not exist."""
    flags = _table_flags(family, table)
    if flags is None:
        return None
    try:
        chains, rules, sets = (_dump(it, family, table) for it in (NFT_MSG_GETCHAIN, NFT_MSG_GETRULE, NFT_MSG_GETSET))
    except FileNotFoundError:
        return None
    comments: dict[bytes, list[str]] = {}
    for rule in rules:
        comments.setdefault(rule[NFTA_RULE_CHAIN], []).append(_comment(rule.get(NFTA_RULE_USERDATA, b"")))
    chain_layouts = {
        _text(chain[NFTA_CHAIN_NAME]): ChainLayout(_header(chain), tuple(comments.get(chain[NFTA_CHAIN_NAME], ())))
        for chain in chains
    }
    set_flags = {_text(item[NFTA_SET_NAME]): _number(item.get(NFTA_SET_FLAGS, b"")) for item in sets}
    keywords = {
        name: "map" if bits & NFT_SET_MAP else "set" for name, bits in set_flags.items() if not bits & NFT_SET_ANONYMOUS
    }
    return Layout(chain_layouts, keywords, bool(flags & NFT_TABLE_F_DORMANT))


def delete_table(family: str, table: str) -> bool:
    """Delete a table with its content; return whether it existed."""
    deletion = client.message(NFTABLES | NFT_MSG_DELTABLE, client.REQUEST | client.ACK, _request(family, table))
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


def _request(family: str, table: str) -> bytes:
    return NFGENMSG.pack(FAMILIES[family]) + client.attribute(NFT_TABLE, table.encode() + b"\0")


def _table_flags(family: str, table: str) -> int | None:
    try:
        body = client.get(NETLINK_NETFILTER, NFTABLES | NFT_MSG_GETTABLE, _request(family, table))
    except OSError as error:
        if error.errno in NO_TABLE:
            return None
        raise
    return _number(client.value_of(body[NFGENMSG.size :], NFTA_TABLE_FLAGS))


def _dump(kind: int, family: str, table: str) -> list[dict[int, bytes]]:
    """Return the attributes of a table's objects of one kind. The kernel sends the chains of all tables."""

    def is_in_table(body: bytes) -> bool:
        return client.text_of(body[NFGENMSG.size :], NFT_TABLE) == table

    dump = client.dump(NETLINK_NETFILTER, NFTABLES | kind, _request(family, table), is_in_table)
    if not dump.is_consistent:
        raise BlockingIOError(errno.EAGAIN, "other programs keep changing the ruleset of nftables")
    return [client.attributes(body[NFGENMSG.size :]) for body in dump.bodies]


def _header(chain: dict[int, bytes]) -> ChainHeader | None:
    if NFTA_CHAIN_HOOK not in chain:
        return None
    hook = client.attributes(chain[NFTA_CHAIN_HOOK])
    number, priority = _number(hook[NFTA_HOOK_HOOKNUM]), _number(hook[NFTA_HOOK_PRIORITY])
    return ChainHeader(_text(chain[NFTA_CHAIN_TYPE]), number, priority, _number(chain[NFTA_CHAIN_POLICY]))


def _comment(userdata: bytes) -> str:
    """Return the comment in a rule's user data, which nft writes as a type, a length and the text."""
    if len(userdata) < 2 or userdata[0] != NFTNL_UDATA_RULE_COMMENT:
        return ""
    return _text(userdata[2 : 2 + userdata[1]])


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


def _number(value: bytes) -> int:
    return int.from_bytes(value, signed=True)
