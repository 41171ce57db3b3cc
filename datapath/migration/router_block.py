"""Drops traffic to Weave Net's router during a migration, with the nftables table `weave-import`.

The command line may not import `datapath`, so `adapters.shared.weave_net.firewall` runs this module as a program:

    drop MATCH...    adds a rule for each match
    remove           removes the table once standard input is closed
"""

import sys

from datapath.firewall import hooks, writer
from datapath.firewall.table import Chain, Noted, Table

FAMILY, TABLE = "inet", "weave-import"


def drop(*matches: str) -> None:
    """Drop incoming packets that have one of these matches, which are in nft's syntax. Raises: OSError."""
    installed = writer.read(FAMILY, TABLE)
    earlier = [] if installed is None else installed.notes()
    rules = (Noted(f"{match} drop", match) for match in (*earlier, *matches))
    writer.apply(Table(TABLE, (Chain("input", tuple(rules), hooks.IMPORT_ROUTER),)))


def remove() -> None:
    """Remove the table, if it exists. Raises: OSError."""
    writer.remove(FAMILY, TABLE)


def main(action: str, *matches: str) -> None:
    """Run one of the actions above."""
    try:
        if action == "drop":
            drop(*matches)
        else:
            sys.stdin.read()
            remove()
    except OSError as error:
        sys.exit(f"cannot change the nftables table {TABLE}: {error.strerror}")


if __name__ == "__main__":
    main(*sys.argv[1:])
