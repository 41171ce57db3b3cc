"""Words the remedy for blocked traffic, as commands of the program that manages the firewall. It performs no I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence

from datapath.checks.host_firewall.decision import Cause
from datapath.checks.host_firewall.traffic import Selector
from datapath.firewall import iptables_accept

ZONE = "weave"
"""The bridge's own firewalld zone. A policy that opens a shared zone would open its other interfaces too."""
ZONE_CHAIN = re.compile(r"filter_IN_([^_]+)")
UFW_CHAINS = ("ufw-user-input", "ufw6-user-input")
PERMANENT, RELOAD = "firewall-cmd --permanent", "firewall-cmd --reload"
CHANGE_RULE = "change that rule, unless you intend it to block this traffic"


def remedy(cause: Cause, selectors: Sequence[Selector], bridge: str) -> str:
    """Return how to make the chain that blocks some traffic accept it. Commands come last, after `run: `."""
    table, hook, rule = cause.table, cause.base_chain.hook, cause.rules[0]
    is_mesh = all(selector.protocol for selector in selectors)
    goal = "allow this traffic from your other hosts; to allow it from anywhere" if is_mesh else "to allow it"
    is_ufw = hook == "input" and any(chain in table.chains for chain in UFW_CHAINS)
    if table.name == "firewalld" or is_ufw:
        if rule.conditions or hook not in ("input", "forward"):
            # Both frontends would put a new rule behind this one.
            return CHANGE_RULE
        commands = _ufw(selectors, bridge) if is_ufw else _firewalld(selectors, bridge, rule.chain)
        return f"{goal}, run: {'; '.join(dict.fromkeys(commands))}"
    if hook not in ("input", "forward", "output"):
        return CHANGE_RULE
    commands = _nft(cause, selectors) if table.program == "nft" else _iptables(cause, selectors)
    advice = f"{goal}, add these rules to your saved ruleset, and run: {'; '.join(dict.fromkeys(commands))}"
    is_default_of_forward = (table.name, rule.chain) == ("filter", iptables_accept.CHAIN) and not rule.conditions
    if is_default_of_forward and table.program != "nft":
        return f"if the agent is stopped, 'weave launch --resume' adds its own rules; otherwise, {advice}"
    return advice


def listing_command(cause: Cause) -> str:
    """Return the command that prints the rules in question."""
    table = cause.table
    if table.program == "nft":
        return shlex.join(("nft", "list", "table", table.family, table.name))
    return f"{table.program} -t {table.name} -S"


def _ufw(selectors: Sequence[Selector], bridge: str) -> Iterator[str]:
    for selector in selectors:
        source = "from any" if selector.protocol else f"in on {shlex.quote(bridge)}"
        port = f" port {selector.port}" if selector.port else ""
        protocol = f" proto {selector.protocol}" if selector.protocol else ""
        yield f"ufw allow {source} to any{port}{protocol}"


def _firewalld(selectors: Sequence[Selector], bridge: str, chain: str) -> Iterator[str]:
    zone = ZONE_CHAIN.fullmatch(chain)
    in_zone = f"{PERMANENT} --zone={shlex.quote(zone[1])}" if zone else PERMANENT
    for selector in selectors:
        if selector.port:
            yield f"{in_zone} --add-port={selector.port}/{selector.protocol}"
        elif selector.protocol:
            yield f"{in_zone} --add-protocol={selector.protocol}"
        elif selector.in_interface not in ("", bridge):
            yield f"{PERMANENT} --zone=trusted --change-interface={selector.in_interface}"
        else:
            yield f"{PERMANENT} --new-zone={ZONE}"
            yield f"{PERMANENT} --zone={ZONE} --set-target=ACCEPT"
            yield f"{PERMANENT} --zone={ZONE} --change-interface={shlex.quote(bridge)}"
            if not selector.in_interface:
                yield f"{PERMANENT} --new-policy=to-{ZONE}"
                for setting in ("--add-ingress-zone=ANY", f"--add-egress-zone={ZONE}", "--set-target=ACCEPT"):
                    yield f"{PERMANENT} --policy=to-{ZONE} {setting}"
    yield RELOAD


def _nft(cause: Cause, selectors: Sequence[Selector]) -> Iterator[str]:
    matches = ["ct state established,related"] if _needs_rule_for_replies(cause, selectors) else []
    for selector in selectors:
        parts = {
            f"{selector.protocol} dport {selector.port}": selector.port,
            f"meta l4proto {selector.protocol}": selector.protocol and not selector.port,
            f'iifname "{selector.in_interface}"': selector.in_interface,
            f'oifname "{selector.out_interface}"': selector.out_interface,
            "ct status dnat": selector.is_dnat,
        }
        matches.append(" ".join(part for part, is_used in parts.items() if is_used))
    chain = f"{cause.table.family} {cause.table.name} {cause.base_chain.name}"
    for match in matches:
        yield shlex.join(("nft", f"insert rule {chain} {match} accept"))


def _iptables(cause: Cause, selectors: Sequence[Selector]) -> Iterator[str]:
    matches = ["-m conntrack --ctstate ESTABLISHED,RELATED"] if _needs_rule_for_replies(cause, selectors) else []
    for selector in selectors:
        parts = {
            f"-p {selector.protocol}": selector.protocol,
            f"--dport {selector.port}": selector.port,
            f"-i {shlex.quote(selector.in_interface)}": selector.in_interface,
            f"-o {shlex.quote(selector.out_interface)}": selector.out_interface,
            "-m conntrack --ctstate DNAT": selector.is_dnat,
        }
        matches.append(" ".join(part for part, is_used in parts.items() if is_used))
    table = "" if cause.table.name == "filter" else f" -t {cause.table.name}"
    for match in matches:
        yield f"{cause.table.program}{table} -I {cause.base_chain.name} {match} -j ACCEPT"


def _needs_rule_for_replies(cause: Cause, selectors: Sequence[Selector]) -> bool:
    is_one_way = any(selector.in_interface != selector.out_interface for selector in selectors)
    return is_one_way or cause.base_chain.hook == "output"
