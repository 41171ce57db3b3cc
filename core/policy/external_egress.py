"""Computes the nftables rules that enforce a container's egress policies on traffic that leaves the overlay network.

Such traffic passes through the host's network stack, where the eBPF policy maps do not apply. This module therefore
translates the policies into allow and deny rules for each CIDR that they name. The first matching rule decides, so the
rules are ordered longest prefix first.
"""

from collections.abc import Iterator

from core.config import Config
from core.kernel.policy_objects import ANY_PROTOCOL, PORT_BITS, EgressRule, EgressRules, SetId
from core.ordered_set import OrderedSet
from core.policy.compiler import UNKNOWN_IDENTITY, Tables
from core.policy.model import Block
from core.policy.verdicts import Verdict
from core.types import Subnet

EVERYWHERE = ("0.0.0.0/0", "::/0")


def internal_ranges(config: Config) -> tuple[Subnet, ...]:
    """Return the destinations to which these rules do not apply. Compose networks are not among them."""
    return () if config.universe is None else config.universe.parts


def outside_rules(tables: Tables, set_id: SetId) -> EgressRules:
    """Return the nftables rules for an egress set."""
    rule_set = tables.sets[set_id]
    blocks: OrderedSet[Subnet] = OrderedSet()
    for policy in rule_set.policies:
        for rule in policy.egress or ():
            for peer in rule.peers or ():
                if isinstance(peer, Block):
                    blocks.add_all((peer.cidr, *peer.excepts))
    rules: list[EgressRule] = []
    for block in sorted(blocks, key=lambda block: (-block.prefix, block.lo)):
        identity = tables.classes.class_of_block(block) or UNKNOWN_IDENTITY
        rules.extend(_rules(str(block), tables.verdicts(rule_set, identity)))
    default = tables.verdicts(rule_set, UNKNOWN_IDENTITY)
    if len(default) > 1 or default[0][-1]:
        rules.extend(rule for cidr in EVERYWHERE if cidr not in map(str, blocks) for rule in _rules(cidr, default))
    return EgressRules(set_id, tuple(rules))


def _rules(cidr: str, verdicts: tuple[Verdict, ...]) -> Iterator[EgressRule]:
    """Yield the rules of one block: the exceptions, with adjacent ports in one rule, then the rest."""
    (_, _, _, rest), *others = verdicts
    current: tuple[int, int, int] | None = None
    for protocol, port, bits, _ in others:
        last = port + (1 << PORT_BITS - bits) - 1
        if current is not None and current[0] == protocol and current[2] + 1 == port:
            current = (protocol, current[1], last)
            continue
        if current is not None:
            yield EgressRule(not rest, cidr, *current)
        current = (protocol, port, last)
    if current is not None:
        yield EgressRule(not rest, cidr, *current)
    yield EgressRule(rest, cidr, ANY_PROTOCOL)
