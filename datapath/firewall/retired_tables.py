"""Removes the nftables tables that only earlier versions create."""

from __future__ import annotations

from datapath.firewall import nftables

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
        nftables.remove_table(nftables.FAMILY, table)
