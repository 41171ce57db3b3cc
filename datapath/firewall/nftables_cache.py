"""Caches the contents of nftables tables, so that `nft` is run again only for a table that has changed.

The agent repeatedly reads its tables to check that they are intact. Each read runs `nft` and takes 10 ms or more,
whereas validating the cache takes about 0.1 ms. The cache first asks the kernel for the generation ID of the ruleset,
which increases with every change to any table. If the ID has changed, netlink notifications show which tables were
affected, and only those are evicted.

Source: `nf_tables_commit`, `nf_tables_valid_genid` in net/netfilter/nf_tables_api.c.
"""

import contextlib
import socket
from collections.abc import Callable
from typing import Any

from pyroute2.netlink import NETLINK_NETFILTER
from pyroute2.netlink.nfnetlink.nftsocket import (
    NFT_MSG_DELCHAIN,
    NFT_MSG_GETGEN,
    NFT_MSG_NEWCHAIN,
    NFT_MSG_NEWGEN,
    nft_gen_msg,
)

from core.ordered_set import OrderedSet
from datapath.firewall.iptables_accept import CHAIN, PROGRAMS, chains, has_legacy
from datapath.firewall.nftables_netlink import NFT_TABLE, NFTABLES, transaction
from datapath.netlink import client, iproute
from datapath.netlink.client import RECEIVE_SIZE, messages, subscribe, text_of

NFT_GROUPS = 1 << 6
NFT_HEADER_SIZE = 4
NFT_CHAIN_OF_RULE, NFT_CHAIN_NAME = 2, 3
FOREIGN_TABLE = "filter"
"""The table of iptables. Its chain FORWARD may need a rule of ours (`datapath.firewall.iptables_accept`)."""
GET_GENERATION = client.message(NFTABLES | NFT_MSG_GETGEN, client.REQUEST, iproute.encode(iproute.message(nft_gen_msg)))
NEW_GENERATION = NFTABLES | NFT_MSG_NEWGEN
CHAINS = (NFTABLES | NFT_MSG_NEWCHAIN, NFTABLES | NFT_MSG_DELCHAIN)
TIMEOUT_S = 1.0
"""Timeout for a response. The kernel handles requests synchronously."""


class NftablesCache:
    """Remembers tables, for the thread and the network namespace in which it was created."""

    def __init__(self) -> None:
        """Subscribe to notifications. On a kernel without nftables, nothing is cached."""
        self._generation: int | None = None
        self._known: dict[tuple[str, ...], Any] = {}
        """Results of `recall` by the names of the tables. They have any type that its callers read."""
        self._requests: socket.socket | None = None
        with contextlib.suppress(OSError):
            self._notifications = subscribe(NETLINK_NETFILTER, NFT_GROUPS)
            self._requests = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
            self._requests.settimeout(TIMEOUT_S)

    def close(self) -> None:
        """Unsubscribe."""
        if self._requests is not None:
            self._requests.close()
            self._notifications.close()

    def recall[T](self, read: Callable[[], T], *tables: str) -> T:
        """Return the result of `read`, from the cache if none of these tables has changed since the last call.

        In the table `filter` of iptables, only changes of the chain `FORWARD` count. Raises: OSError, and whatever
        `read` raises.
        """
        self._update()
        if tables in self._known:
            known: T = self._known[tables]
            return known
        value = read()
        if self._generation is not None:
            # If the table has changed since then, its notification will invalidate this entry.
            self._known[tables] = value
        return value

    def replaced(self, value: object, *tables: str) -> None:
        """Store what a transaction of ours has made of tables, unless others have changed any since `recall`.

        The transaction must have changed something; otherwise another process's change could be mistaken for it.
        Raises: OSError.
        """
        if self._generation is None:
            return
        changed = self._read_changed_tables()
        if self._read_generation() == self._generation + 1:
            # There was only one change, so all notifications until now are about our own transaction.
            self._generation += 1
            self._known[tables] = value
        else:
            self._forget(changed)

    def _update(self) -> None:
        """Evict the tables that have changed.

        `recall` does this before it reads a table, so a change during that read leaves a notification for the next
        call.
        """
        now = self._read_generation()
        if now is None or now == self._generation:
            return
        self._wait_for_commit()
        self._forget(self._read_changed_tables())
        self._generation = now

    def _forget(self, changed: OrderedSet[str] | None) -> None:
        for tables in tuple(self._known):
            if changed is None or any(table in changed for table in tables):
                del self._known[tables]

    def _read_changed_tables(self) -> OrderedSet[str] | None:
        """Return the tables with notifications since the last call; None for all, if some notifications were lost."""
        tables: OrderedSet[str] = OrderedSet()
        is_all = True
        while True:
            try:
                data = self._notifications.recv(RECEIVE_SIZE)
            except BlockingIOError:
                return tables if is_all else None
            except OSError:
                is_all = False
                continue
            tables.add_all(_cached_table(kind, body) for kind, body in messages(data))

    def _read_generation(self) -> int | None:
        """Return the current generation; None when the kernel has no nftables. Raises: OSError."""
        if self._requests is None:
            return None
        self._requests.send(GET_GENERATION)
        for kind, body in messages(self._requests.recv(RECEIVE_SIZE)):
            if kind == NEW_GENERATION:
                return int(iproute.decode(nft_gen_msg, body).get_attr("NFTA_GEN_ID"))
        return None

    def _wait_for_commit(self) -> None:
        """Wait until the change that has incremented the generation ID is visible and its notification has arrived.

        The kernel increments the ID a moment before that. It runs transactions one at a time, so an empty transaction
        returns only after the earlier one is complete.
        """
        assert self._requests is not None, "there is a generation"
        self._requests.send(transaction())


def forward_chains(rules: NftablesCache) -> tuple[tuple[str, list[str]], ...]:
    """Return the chain FORWARD as each iptables tool prints it, see `iptables_accept.chains`. Raises: OSError."""

    def read() -> tuple[tuple[str, list[str]], ...]:
        return tuple(chains(PROGRAMS))

    # The kernel sends no notification of changes in the legacy backend, so its chains are never cached.
    return read() if has_legacy() else rules.recall(read, FOREIGN_TABLE)


def table_of(kind: int, body: bytes) -> str:
    """Return the table that a notification is about; empty if it only marks the end of a transaction."""
    return "" if kind == NEW_GENERATION else text_of(body[NFT_HEADER_SIZE:], NFT_TABLE)


def _cached_table(kind: int, body: bytes) -> str:
    """Return the table that a notification is about; empty when the change does not matter."""
    table = table_of(kind, body)
    if table != FOREIGN_TABLE:
        return table
    attribute = NFT_CHAIN_NAME if kind in CHAINS else NFT_CHAIN_OF_RULE
    return table if text_of(body[NFT_HEADER_SIZE:], attribute) == CHAIN else ""
