"""Analyses the host's firewall rules to decide whether VXLAN packets can safely be exempted from conntrack.

`datapath.firewall.untracked_vxlan` exempts these packets so that they do not fill the conntrack table. That changes
their state from `new` to `untracked`, so a rule that accepts only `ct state new` would stop matching them. This module
reads the iptables and nftables rules of other programs, and looks for a rule that makes such a difference. In case of
doubt, it reports that tracking is needed. It changes nothing, and does not examine NAT rules.
"""

from __future__ import annotations

import errno
import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from datapath.firewall import iptables_accept, nftables

HOOKS = ("prerouting", "input", "output", "postrouting")
IPTABLES_TABLES = ("filter", "mangle", "security")
VERSIONS = {"ip": 4, "ip6": 6}
STATES = ("new", "untracked")
"""The states of a tracked and of an untracked packet. A VXLAN flow has no replies, so it is never `established`."""
ACCEPT, DROP, RETURN, OTHER = "accept", "drop", "return", "other"
JUMP = "jump "
"""An action is one of the four above, or this prefix and the name of a chain."""
IPTABLES_TARGETS = {
    "ACCEPT": (ACCEPT,),
    "DROP": (DROP,),
    "REJECT": (DROP,),
    "RETURN": (RETURN,),
    "LOG": (),
    "NFLOG": (),
}
IPTABLES_CONNTRACK_OPTIONS = ("connmark", "connlimit", "connbytes", "connlabel", "helper", "CONNMARK")
NFT_VERDICTS = {"accept": (ACCEPT,), "drop": (DROP,), "reject": (DROP,), "return": (RETURN,)}
NFT_WITHOUT_EFFECT = ("counter", "log", "limit", "continue")
UDP = ("udp", "17", 17)

Actions = tuple[str, ...]
Json = Any
"""Arbitrary JSON output of nft."""


@dataclass(frozen=True, slots=True)
class Rule:
    """What a rule may do to one of our packets.

    Matches on protocol, port and state are evaluated. Other matches are assumed to be possibly true.
    """

    if_tracked: Actions
    if_untracked: Actions


NOT_UNDERSTOOD = Rule((OTHER,), ())


@dataclass(frozen=True, slots=True)
class Table:
    """The chains of a table, without the rules that cannot match our packets."""

    chains: Mapping[str, list[Rule]]
    drops_by_default: Mapping[str, bool]
    """Whether the policy is drop, for each base chain that our packets traverse."""


def needs_tracking(port: int) -> bool:
    """Return whether the firewall may treat untracked UDP packets to `port` worse than tracked ones. Raises:
    OSError."""
    return any(_depends_on_tracking(table, chain) for table in _tables(port) for chain in table.drops_by_default)


def _depends_on_tracking(table: Table, base_chain: str) -> bool:
    """Return whether a rule under a base chain needs our packets to be tracked.

    That is the case if the rule treats the two states differently, and one of the following holds:

    - The rule may drop the untracked packet.
    - The rule may accept only the tracked packet, and another rule or the chain's policy may drop packets.
    - The rule does something other than accept, drop, return or log, or is `NOT_UNDERSTOOD`.
    """
    rules = _reachable(table, (JUMP + base_chain,))
    may_drop = table.drops_by_default[base_chain] or any(DROP in rule.if_untracked for rule in rules)
    for rule in rules:
        if rule.if_tracked == rule.if_untracked:
            continue
        tracked, untracked = _outcomes(table, rule.if_tracked), _outcomes(table, rule.if_untracked)
        is_exempt = (ACCEPT in tracked or RETURN in rule.if_tracked) and rule.if_untracked != (ACCEPT,)
        if OTHER in (*tracked, *untracked) or DROP in untracked or (is_exempt and may_drop):
            return True
    return False


def _reachable(table: Table, actions: Actions) -> list[Rule]:
    """Return the rules of all chains that these actions may jump to, directly or not."""
    rules: list[Rule] = []
    visited: dict[str, None] = {}
    pending = list(actions)
    while pending:
        action = pending.pop()
        if action.startswith(JUMP) and action not in visited:
            visited[action] = None
            chain = table.chains.get(action.removeprefix(JUMP), [])
            rules += chain
            pending += (following for rule in chain for following in (*rule.if_tracked, *rule.if_untracked))
    return rules


def _outcomes(table: Table, actions: Actions) -> Actions:
    rules = _reachable(table, actions)
    return (*actions, *(action for rule in rules for action in (*rule.if_tracked, *rule.if_untracked)))


def _tables(port: int) -> Iterator[Table]:
    """Yield the other programs' tables that filter our packets. Raises: OSError."""
    for version, (_, legacy) in iptables_accept.PROGRAMS.items():
        for name in IPTABLES_TABLES:
            if name in iptables_accept.legacy_tables(version):
                yield _from_iptables(iptables_accept.list_table(legacy, name), port)
    chains = (chain for chain in nftables.list_chains() if _filters_our_packets(chain))
    for family, name in dict.fromkeys((chain["family"], chain["table"]) for chain in chains):
        if not name.startswith("weave-"):
            yield _read_nftables(family, name, port)


def _read_nftables(family: str, name: str, port: int) -> Table:
    if family in VERSIONS and name in IPTABLES_TABLES:
        try:
            # nft does not show what the extensions of iptables-nft match.
            program = iptables_accept.PROGRAMS[VERSIONS[family]][0]
            return _from_iptables(iptables_accept.list_table(program, name), port)
        except OSError as error:
            # iptables is not installed, or the table does not belong to it.
            if error.errno not in (errno.ENOPKG, errno.EOPNOTSUPP):
                raise
    return _from_nftables(nftables.items_of(nftables.run("-j", "--terse", "list", "table", family, name)), port)


def _filters_our_packets(chain: Json) -> bool:
    return chain.get("hook") in HOOKS and chain.get("type") != "nat" and chain["family"] in ("inet", *VERSIONS)


# iptables


def _from_iptables(lines: Iterable[str], port: int) -> Table:
    """Parse the output of `iptables -S`, which declares all chains before the first rule."""
    chains: dict[str, list[Rule]] = {}
    drops_by_default: dict[str, bool] = {}
    for verb, chain, *args in (shlex.split(line) for line in lines if line.startswith("-")):
        rules = chains.setdefault(chain, [])
        if verb == "-P" and chain.lower() in HOOKS:
            drops_by_default[chain] = args != ["ACCEPT"]
        elif verb == "-A":
            rules += _iptables_rule(args, port, chains)
    return Table(chains, drops_by_default)


def _iptables_rule(args: list[str], port: int, chains: Mapping[str, object]) -> Iterator[Rule]:
    """Yield the rule, unless it cannot match our packets."""
    matches = dict.fromkeys(STATES, True)
    actions: Actions = ()
    for before, option, value in zip(("", *args), args, args[1:], strict=False):
        is_negated, values = before == "!", value.lower().split(",")
        if option == "-p" and value != "all" and (value in UDP) == is_negated:
            return
        if option in ("--dport", "--dports") and _has_port(values, port) == is_negated:
            return
        if option in ("-i", "-o") and value == "lo" and not is_negated:
            return
        if option in ("--ctstate", "--state"):
            matches = {state: matches[state] and (state in values) != is_negated for state in STATES}
        elif option in ("-j", "-g"):
            actions = (JUMP + value,) if value in chains else IPTABLES_TARGETS.get(value, (OTHER,))
            actions += (RETURN,) if option == "-g" else ()
    if any(arg in IPTABLES_CONNTRACK_OPTIONS or (arg.startswith("--ct") and arg != "--ctstate") for arg in args):
        yield NOT_UNDERSTOOD
    else:
        yield Rule(*(actions if matches[state] else () for state in STATES))


def _has_port(ranges: Iterable[str], port: int) -> bool:
    return any(int(text.split(":")[0]) <= port <= int(text.split(":")[-1]) for text in ranges)


# nftables


def _from_nftables(items: list[Json], port: int) -> Table:
    declared = [item["chain"] for item in items if "chain" in item]
    chains: dict[str, list[Rule]] = {chain["name"]: [] for chain in declared}
    anywhere = (ACCEPT, DROP, *(JUMP + chain["name"] for chain in declared if "hook" not in chain))
    for rule in (item["rule"] for item in items if "rule" in item):
        if not any(_excludes(part["match"], port) for part in rule["expr"] if "match" in part):
            actions = [_nft_actions(rule["expr"], state, anywhere) for state in STATES]
            chains[rule["chain"]].append(
                NOT_UNDERSTOOD if None in actions else Rule(*(action or () for action in actions))
            )
    base_chains = filter(_filters_our_packets, declared)
    return Table(chains, {chain["name"]: chain.get("policy") == "drop" for chain in base_chains})


def _excludes(match: Json, port: int) -> bool:
    """Return whether a condition is certainly false for our packets."""
    left, values = match["left"], _values(match["right"])
    if match["op"] not in ("==", "in") or any(isinstance(value, str) and value.startswith("@") for value in values):
        return False
    match left:
        case {"payload": {"protocol": "tcp" | "icmp" | "icmpv6" | "sctp"}}:
            return True
        case {"meta": {"key": "l4proto"}} | {"payload": {"field": "protocol" | "nexthdr"}}:
            return not any(value in UDP or isinstance(value, dict) for value in values)
        case {"payload": {"field": "dport"}}:
            ranges = (value["range"] if isinstance(value, dict) else (value, value) for value in values)
            return not any(first <= port <= last for first, last in ranges)
        case {"meta": {"key": "iif" | "iifname" | "oif" | "oifname"}}:
            return values == ["lo"]
        case {"ct": {"key": "status"}}:
            return all(value in ("dnat", "snat") for value in values)
    return False


def _nft_actions(statements: list[Json], state: str, anywhere: Actions) -> Actions | None:
    """Return what a rule may do to a packet in a state; None if it uses connection tracking in another way.

    `anywhere` is what a named verdict map may do.
    """
    actions: Actions = ()
    for statement in statements:
        match statement:
            case {"match": {"left": {"ct": {"key": "state"}}, "op": op, "right": right}}:
                if (state in _values(right)) == (op == "!="):
                    return ()
            case {"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": pairs}}}:
                actions += tuple(action for key, verdict in pairs if key == state for action in _verdict(verdict))
            case _ if _mentions_tracking(statement):
                return None
            case {"vmap": {"data": {"set": pairs}}}:
                actions += tuple(action for _, verdict in pairs for action in _verdict(verdict))
            case {"vmap": _}:
                actions += anywhere
            case {"match": _}:
                pass
            case _:
                actions += _verdict(statement)
    return actions


def _verdict(statement: Json) -> Actions:
    ((kind, value),) = statement.items()
    if kind in ("jump", "goto"):
        return (JUMP + value["target"], *((RETURN,) if kind == "goto" else ()))
    return () if kind in NFT_WITHOUT_EFFECT else NFT_VERDICTS.get(kind, (OTHER,))


def _mentions_tracking(value: Json) -> bool:
    """Return whether a statement uses conntrack, or may do so: `xt` is an opaque iptables extension."""
    if isinstance(value, dict):
        return any(key.partition(" ")[0] in ("ct", "xt") or _mentions_tracking(inner) for key, inner in value.items())
    return isinstance(value, list) and any(map(_mentions_tracking, value))


def _values(right: Json) -> list[Json]:
    """Return the alternatives on the right side of a comparison."""
    match right:
        case list(values) | {"set": list(values)} | {"|": list(values)}:
            return [value for inner in values for value in _values(inner)]
    return [right]
