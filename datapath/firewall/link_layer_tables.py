"""Writes the tables `weave-edge` of the families `arp` and `bridge`, which `datapath.firewall.nat` counts as its own.

Their rules come from `linked_bridges` and `nested_subnets`. A table exists only while one of them needs it, and only
if the kernel supports it.
"""

import errno
import functools

from core.defaults import BRIDGE
from core.kernel.nat_objects import NatRules
from datapath.firewall import linked_bridges, nested_subnets, nftables, nftables_netlink
from datapath.firewall.linked_bridges import Rules
from datapath.firewall.nftables import Command
from datapath.firewall.nftables_cache import NftablesCache

TABLE = "weave-edge"
HOOKS = {"arp": "output", "bridge": "prerouting"}
"""By family, the hook of the table's only chain."""
PRIORITY = -300
"""Before br_netfilter, which has 0."""


def is_intact(nat_rules: NatRules, cache: NftablesCache | None) -> bool:
    """Return whether the tables have all their rules, or are not needed. Raises: OSError."""
    for family, rules in _tables(nat_rules).items():
        read = functools.partial(_comments, family)
        # The family keeps this entry of the cache apart from those of the other tables with the same name.
        if (read() if cache is None else cache.recall(read, TABLE, family)) != list(rules):
            return False
    return True


def ensure(nat_rules: NatRules) -> None:
    """Replace the tables that are needed, and remove the others. Raises: OSError."""
    tables = _tables(nat_rules)
    for family in HOOKS:
        if family in tables:
            nftables.define_table(family, TABLE, _script(family, tables[family]))
        elif nftables_netlink.has_table(family, TABLE):
            nftables.remove_table(family, TABLE)


def remove() -> None:
    """Remove the tables. Raises: OSError."""
    for family in HOOKS:
        nftables.remove_table(family, TABLE)


def _tables(nat_rules: NatRules) -> dict[str, Rules]:
    """Return the rules that this host needs, and that its kernel supports, by family. Raises: OSError."""
    tables = linked_bridges.rules(nat_rules)
    if nat_rules.nested and _may_rewrite_arp():
        tables.setdefault("arp", {}).update(nested_subnets.arp_rules(nat_rules))
    return {family: rules for family, rules in tables.items() if _is_supported(family)}


@functools.cache
def _may_rewrite_arp() -> bool:
    """Current kernels forbid that in a user namespace. Raises: OSError."""
    example = NatRules(BRIDGE, (), (), nested=("192.0.2.1/24",))
    try:
        return nftables.is_supported(_script("arp", dict(nested_subnets.arp_rules(example))))
    except OSError as error:
        if error.errno != errno.EPERM:
            raise
        return False


@functools.cache
def _is_supported(family: str) -> bool:
    """Return whether the kernel has CONFIG_NF_TABLES_ARP, or CONFIG_NF_TABLES_BRIDGE. Raises: OSError."""
    return nftables.is_supported(_script(family, {}))


def _script(family: str, rules: Rules) -> list[Command]:
    whole, place = {"table": {"family": family, "name": TABLE}}, {"family": family, "table": TABLE}
    hook = HOOKS[family]
    chain = {**place, "name": hook, "type": "filter", "hook": hook, "prio": PRIORITY, "policy": "accept"}
    commands: list[Command] = [{"add": whole}, {"delete": whole}, {"add": whole}, {"add": {"chain": chain}}]
    placed = ({**place, "chain": hook, "comment": text, "expr": list(rule)} for text, rule in rules.items())
    return commands + [{"add": {"rule": rule}} for rule in placed]


def _comments(family: str) -> list[str]:
    return [item["rule"].get("comment", "") for item in nftables.list_table(family, TABLE) or () if "rule" in item]
