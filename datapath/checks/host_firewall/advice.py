"""Words the remedy for blocked traffic, as commands of the program that manages the firewall. It performs no I/O.

The commands open only the traffic that the finding names. Where a frontend cannot do that, the advice states the rest.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace

from core.defaults import GATEWAY_NETWORK
from datapath.checks.host_firewall.decision import Cause
from datapath.checks.host_firewall.rules import Jump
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
    way = "to" if hook == "output" or selectors[0].is_outbound else "from"
    goal = f"allow this traffic {way} your other hosts; to allow it {way} anywhere" if is_mesh else "to allow it"
    # Neither frontend can match a service's port, because both see its packets after DNAT.
    has_service = any(selector.listener for selector in selectors)
    is_ufw = hook in ("input", "output") and not has_service and _is_of_ufw(cause)
    if table.name == "firewalld" or is_ufw:
        # Since version 2, firewalld ends each zone with a rule for its interfaces.
        is_exception = rule.conditions and not rule.chain.endswith("_POLICIES")
        if is_exception or has_service or not (is_ufw or hook in ("input", "forward")):
            # Both frontends would put a new rule behind this one, or need one that opens too much.
            return CHANGE_RULE
        if not is_mesh:
            goal += ", and also to let these containers reach every port of this host and all its networks"
        commands = _ufw(selectors, hook) if is_ufw else _firewalld(selectors, bridge, _zone(cause))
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


def _is_of_ufw(cause: Cause) -> bool:
    """Return whether ufw drops the traffic. A rule of the system's own may precede its chains, as on Oracle Cloud."""
    chains, rule = cause.table.chains, cause.rules[0]
    is_policy = rule not in chains[rule.chain]
    return any(chain in chains for chain in UFW_CHAINS) and (is_policy or rule.chain.startswith("ufw"))


def _zone(cause: Cause) -> str:
    """Return the firewalld zone that drops the traffic; empty if the rules do not show it."""
    drop = cause.rules[0]
    siblings = (rule for rule in cause.table.chains[drop.chain] if rule.conditions == drop.conditions)
    chains = (drop.chain, *(rule.action.chain for rule in siblings if isinstance(rule.action, Jump)))
    return next((match[1] for chain in chains if (match := ZONE_CHAIN.fullmatch(chain))), "")


def _ufw(selectors: Sequence[Selector], hook: str) -> Iterator[str]:
    direction = " out" if hook == "output" else ""
    for selector in selectors:
        port = f" port {selector.port}" if selector.port else ""
        yield f"ufw allow{direction} from any to any{port} proto {selector.protocol}"


def _firewalld(selectors: Sequence[Selector], bridge: str, zone: str) -> Iterator[str]:
    in_zone = f"{PERMANENT} --zone={shlex.quote(zone)}" if zone else PERMANENT
    for selector in selectors:
        if selector.port:
            yield f"{in_zone} --add-port={selector.port}/{selector.protocol}"
        elif selector.protocol:
            yield f"{in_zone} --add-protocol={selector.protocol}"
        elif selector.in_interface == GATEWAY_NETWORK:
            yield f"{PERMANENT} --zone=trusted --change-interface={selector.in_interface}"
        else:
            yield f"{PERMANENT} --new-zone={ZONE}"
            yield f"{PERMANENT} --zone={ZONE} --set-target=ACCEPT"
            yield f"{PERMANENT} --zone={ZONE} --change-interface={shlex.quote(bridge)}"
            if selector.in_interface != bridge:
                yield f"{PERMANENT} --new-policy=to-{ZONE}"
                for setting in ("--add-ingress-zone=ANY", f"--add-egress-zone={ZONE}", "--set-target=ACCEPT"):
                    yield f"{PERMANENT} --policy=to-{ZONE} {setting}"
    yield RELOAD


def _rules(selectors: Sequence[Selector], hook: str) -> Iterator[tuple[Selector, bool]]:
    """Yield what each rule for a hook matches, and whether it is the one for replies."""
    for selector in selectors:
        if selector.is_outbound:
            yield selector, hook == "input"
            continue
        if hook != "output" or not selector.in_interface:
            yield selector, False
        if selector.in_interface != selector.out_interface and hook != "input":
            yield replace(selector, in_interface=selector.out_interface, out_interface=selector.in_interface), True
        elif selector.port and hook == "output":
            yield selector, True


def _nft(cause: Cause, selectors: Sequence[Selector]) -> Iterator[str]:
    # A rule that names a protocol misses the ICMP errors of its connections, which path MTU discovery needs.
    matches = ["ct status dnat ct state related"] if any(selector.listener for selector in selectors) else []
    for selector, is_reply in _rules(selectors, cause.base_chain.hook):
        parts = {
            f"{selector.protocol} {'sport' if is_reply else 'dport'} {selector.port}": selector.port,
            f"meta l4proto {selector.protocol}": selector.protocol and not selector.port,
            f'iifname "{selector.in_interface}"': selector.in_interface,
            f'oifname "{selector.out_interface}"': selector.out_interface,
            "ct state established,related": is_reply,
        }
        if listener := selector.listener:
            parts |= {
                f"ct status dnat meta l4proto {listener.protocol} ct original proto-dst {listener.port}": True,
                f"ct original {'ip6' if ':' in listener.address else 'ip'} daddr {listener.address}": listener.address,
            }
        matches.append(" ".join(part for part, is_used in parts.items() if is_used))
    chain = f"{cause.table.family} {cause.table.name} {cause.base_chain.name}"
    for match in matches:
        yield shlex.join(("nft", f"insert rule {chain} {match} accept"))


def _iptables(cause: Cause, selectors: Sequence[Selector]) -> Iterator[str]:
    # As in `_nft`. A list of states would match either of them.
    icmp_errors = "-m conntrack --ctstate DNAT -m conntrack --ctstate RELATED"
    matches = [icmp_errors] if any(selector.listener for selector in selectors) else []
    for selector, is_reply in _rules(selectors, cause.base_chain.hook):
        parts = {
            f"-p {selector.protocol}": selector.protocol,
            f"--{'sport' if is_reply else 'dport'} {selector.port}": selector.port,
            f"-i {shlex.quote(selector.in_interface)}": selector.in_interface,
            f"-o {shlex.quote(selector.out_interface)}": selector.out_interface,
            "-m conntrack --ctstate ESTABLISHED,RELATED": is_reply,
        }
        if listener := selector.listener:
            parts |= {
                f"-p {listener.protocol} -m conntrack --ctstate DNAT --ctorigdstport {listener.port}": True,
                f"--ctorigdst {listener.address}": listener.address,
            }
        matches.append(" ".join(part for part, is_used in parts.items() if is_used))
    table = "" if cause.table.name == "filter" else f" -t {cause.table.name}"
    for match in matches:
        yield f"{cause.table.program}{table} -I {cause.base_chain.name} {match} -j ACCEPT"
