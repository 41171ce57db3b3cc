"""Translates a table in nft's JSON into the model of `rules.py`. It performs no I/O.

An expression or statement that is not listed here is never guessed: it becomes `Opaque.UNSUPPORTED` or
`Verdict.UNKNOWN`. Source: libnftables-json(5).

Neither program shows a table of iptables-nft completely. nft omits the options of iptables extensions, and iptables
misprints native rules, for example without their sets. Only the rules with an extension are therefore taken from
iptables.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from datapath.checks.host_firewall import iptables_parser
from datapath.checks.host_firewall.iptables_parser import Listing
from datapath.checks.host_firewall.nftables_matches import Json, Sets, match_conditions, set_elements
from datapath.checks.host_firewall.rules import (
    PROTOCOLS,
    Action,
    BaseChain,
    Condition,
    Field,
    Jump,
    Match,
    Opaque,
    Overwrite,
    Rule,
    Table,
    Verdict,
    exactly,
)

VERDICTS = {"accept": Verdict.ACCEPT, "drop": Verdict.DROP, "reject": Verdict.DROP, "return": Verdict.RETURN}
NEUTRAL_STATEMENTS = ("continue", "counter", "ct helper", "flow", "log")
VARIABLE_STATEMENTS = ("ct count", "limit", "meter", "quota", "set")
"""The statements that may end their rule, depending on earlier packets."""
REJECT_CONDITIONS = {
    "tcp reset": Match(Field.PROTOCOL, exactly(PROTOCOLS["tcp"])),
    "icmp": Match(Field.VERSION, exactly(4)),
    "icmpv6": Match(Field.VERSION, exactly(6)),
}
"""nft does not print the condition that a type of `reject` implies."""
DEVICE_HOOKS = ("ingress", "egress")


def parse_table(items: Sequence[dict[str, Any]], listing: Listing, *, family: str, name: str, program: str) -> Table:
    """Return the table with these JSON objects. `listing` is the same table from iptables, or empty."""
    headers = [item["chain"] for item in items if "chain" in item]
    sources: dict[str, list[Json]] = {header["name"]: [] for header in headers}
    for item in items:
        if "rule" in item:
            sources[item["rule"]["chain"]].append(item["rule"])
    sets = _constant_sets(items)
    chains = {chain: tuple(_chain_rules(chain, sources, listing, sets)) for chain in sources}
    base_chains = tuple(_base_chain(header) for header in headers if "hook" in header)
    for chain in base_chains:
        if chain.hook in DEVICE_HOOKS:
            # The packet may not cross the chain's devices at all, and not every nft lists them.
            bypass = Rule((Opaque.UNSUPPORTED,), Verdict.ACCEPT, chain.name, f"the {chain.hook} chain {chain.name}")
            chains[chain.name] = (bypass, *chains[chain.name])
    return Table(family, name, program, base_chains, chains)


def _base_chain(header: Json) -> BaseChain:
    policy = VERDICTS[header["policy"]]
    return BaseChain(header["name"], header["hook"], header["prio"], policy, is_nat=header["type"] == "nat")


def _constant_sets(items: Sequence[dict[str, Any]]) -> Sets:
    """Return the elements of the named sets and maps, except for those that packets can change."""
    declarations = filter(None, (item.get("set") or item.get("map") for item in items))
    sets = {f"@{declaration['name']}": declaration.get("elem", []) for declaration in declarations}
    for item in items:
        for statement in item.get("rule", {}).get("expr", ()):
            match statement:
                case {"set": {"set": name}} | {"map": {"map": name}}:
                    sets.pop(name, None)
    return sets


def _chain_rules(chain: str, sources: Mapping[str, list[Json]], listing: Listing, sets: Sets) -> Iterator[Rule]:
    lines = listing.lines.get(chain, [])
    is_listed = len(lines) == len(sources[chain])
    for position, source in enumerate(sources[chain]):
        if is_listed and any("xt" in statement for statement in source["expr"]):
            yield from iptables_parser.parse_rule(lines[position], sources)
            continue
        for conditions, action in _actions(source["expr"], sets):
            yield Rule(conditions, action, chain, f"rule {position + 1} of chain {chain}")


def _actions(statements: list[Json], sets: Sets) -> Iterator[tuple[tuple[Condition, ...], Action]]:
    """Yield each action of a rule, with the conditions that precede it."""
    conditions: tuple[Condition, ...] = ()
    for statement in statements:
        match statement:
            case {"match": {"op": operator, "left": left, "right": right}}:
                conditions += match_conditions(left, operator, right, sets)
            case {"xt": {"type": "match", "name": module}}:
                conditions += () if module in iptables_parser.NEUTRAL_MODULES else (Opaque.UNSUPPORTED,)
            case {"vmap": {"key": key, "data": data}} if (elements := set_elements(data, sets)) is not None:
                for value, verdict in elements:
                    if action := _action(verdict):
                        yield conditions + match_conditions(key, "==", {"set": [value]}, sets), action
            case {"reject": {"type": kind}} if kind in REJECT_CONDITIONS:
                yield (*conditions, REJECT_CONDITIONS[kind]), Verdict.DROP
            case dict() if any(name in statement for name in VARIABLE_STATEMENTS):
                conditions += (Opaque.VARIABLE,)
            case _:
                if action := _action(statement):
                    yield conditions, action


def _action(statement: Json) -> Action | None:
    """Return what a statement does; None if it has no effect on filtering."""
    match statement:
        case {"jump": {"target": chain}} | {"goto": {"target": chain}}:
            return Jump(chain, is_goto="goto" in statement)
        case {"mangle": {"key": key, "value": value}}:
            return _assignment(key, value)
        case {"notrack": _}:
            return Overwrite(Field.STATE)
        case {"xt": {"type": "target", "name": target}}:
            is_neutral = target in iptables_parser.NEUTRAL_TARGETS
            return None if is_neutral else iptables_parser.VERDICTS.get(target, Verdict.UNKNOWN)
        case dict() if len(statement) == 1:
            (name,) = statement
            return None if name in NEUTRAL_STATEMENTS else VERDICTS.get(name, Verdict.UNKNOWN)
    return Verdict.UNKNOWN


def _assignment(key: Json, value: Json) -> Action | None:
    match key, value:
        case {"meta": {"key": "mark"}}, {"|": [operand, int(bits)]} | {"^": [operand, int(bits)]} if operand == key:
            return Overwrite(Field.MARK, bits)
        case {"meta": {"key": "mark"}}, _:
            return Overwrite(Field.MARK)
        case {"ct": {"key": "mark"}} | {"tcp option": _} | {"meta": {"key": "nftrace" | "priority"}}, _:
            return None
    return Verdict.UNKNOWN
