"""Formats the packets that network policy has dropped, for `weave policy drops`."""

from __future__ import annotations

from core.context import Context
from core.kernel.policy_objects import PolicyDrop
from core.policy.compiler import Tables
from core.policy.explain import title_at
from core.policy.model import PROTOCOLS

NAMES = {number: name.lower() for name, number in PROTOCOLS.items()} | {1: "icmp", 58: "icmpv6"}
POLICIES_SHOWN = 3


def drops_text(context: Context, tables: Tables, drops: tuple[PolicyDrop, ...]) -> str:
    """Return a line for each sender, receiver and port, the latest first."""
    lines = []
    for drop in sorted(drops, key=lambda drop: drop.age_ms):
        source, target = title_at(context, tables, drop.source), title_at(context, tables, drop.destination)
        protocol = NAMES.get(drop.protocol, f"protocol {drop.protocol}")
        to = f"{target} on {drop.port}/{protocol}" if drop.port else f"{target} over {protocol}"
        count = f"{drop.packets} packet{'s' * (drop.packets != 1)}"
        lines.append(f"{drop.age_ms // 1000} s ago: {source} to {to}, {count}: {_dropped_by(tables, drop)}\n")
    return "".join(lines)


def _dropped_by(tables: Tables, drop: PolicyDrop) -> str:
    known = tables.sets.get(drop.set_id)
    if known is None:
        return "denied by a policy that has since changed"
    titles = [policy.title for policy in known.policies]
    more = f" and {len(titles) - POLICIES_SHOWN} more" if titles[POLICIES_SHOWN:] else ""
    direction = "ingress" if drop.is_into else "egress"
    return f"{direction} not allowed by {', '.join(titles[:POLICIES_SHOWN])}{more}"
