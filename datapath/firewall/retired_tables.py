"""Removes the nftables tables that only earlier versions create."""

from __future__ import annotations

import errno

from datapath.firewall import nftables, nftables_netlink

TABLES = ("weave-notrack",)
"""Version 0.7.0 exempted VXLAN from connection tracking."""


def check() -> str:
    """Remove the tables, which a saved ruleset may also restore later; return an alarm if that fails."""
    try:
        remove()
    except OSError as error:
        return f"cannot remove the nftables table {', '.join(TABLES)} of an earlier version: {error.strerror}"
    return ""


def remove() -> None:
    """Remove those of the tables that exist. Raises: OSError."""
    for table in TABLES:
        try:
            if nftables_netlink.has_table(nftables.FAMILY, table):
                nftables_netlink.delete_table(nftables.FAMILY, table)
        except OSError as error:
            # Without the module nf_tables, netfilter's netlink socket answers EINVAL.
            if error.errno not in (*nftables.NO_TABLE, errno.EINVAL):
                raise
