"""Writes the tables `weave-edge` of the families `arp` and `bridge`, which `datapath.firewall.nat` counts as its own.

Their rules come from `linked_bridges` and `nested_subnets`. A table exists only while one of them needs it, and only
if the kernel supports it.
"""

import errno
import functools
from collections.abc import Iterable

from core.defaults import BRIDGE
from core.kernel.nat_objects import NatRules
from datapath.firewall import hooks, linked_bridges, nested_subnets, writer
from datapath.firewall.table import Chain, Table

TABLE = "weave-edge"
HOOKS = {"arp": hooks.EDGE_ARP, "bridge": hooks.EDGE_BRIDGE}
"""By family, the hook of the table's only chain."""


def is_intact(nat_rules: NatRules) -> bool:
    """Return whether the tables have all their rules, or are not needed. Raises: OSError."""
    return all(map(writer.is_installed, _tables(nat_rules).values()))


def ensure(nat_rules: NatRules) -> None:
    """Replace the tables that are needed, and remove the others. Raises: OSError."""
    tables = _tables(nat_rules)
    for family in HOOKS:
        if family in tables:
            writer.apply(tables[family])
        else:
            writer.remove(family, TABLE)


def remove() -> None:
    """Remove the tables. Raises: OSError."""
    for family in HOOKS:
        writer.remove(family, TABLE)


def _tables(nat_rules: NatRules) -> dict[str, Table]:
    """Return the tables that this host needs, and that its kernel supports, by family. Raises: OSError."""
    by_family = linked_bridges.rules(nat_rules)
    if nat_rules.nested and _may_rewrite_arp():
        by_family.setdefault("arp", []).extend(nested_subnets.arp_rules(nat_rules))
    return {family: _table(family, rules) for family, rules in by_family.items() if _is_supported(family)}


@functools.cache
def _may_rewrite_arp() -> bool:
    """Current kernels forbid that in a user namespace. Raises: OSError."""
    example = NatRules(BRIDGE, (), (), nested=("192.0.2.1/24",))
    try:
        return writer.is_supported(_table("arp", nested_subnets.arp_rules(example)))
    except OSError as error:
        if error.errno != errno.EPERM:
            raise
        return False


@functools.cache
def _is_supported(family: str) -> bool:
    """Return whether the kernel has CONFIG_NF_TABLES_ARP, or CONFIG_NF_TABLES_BRIDGE. Raises: OSError."""
    return writer.is_supported(_table(family, ()))


def _table(family: str, rules: Iterable[str]) -> Table:
    hook = HOOKS[family]
    return Table(TABLE, (Chain(hook.name, tuple(rules), hook),), family=family)
