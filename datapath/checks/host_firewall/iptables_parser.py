"""Translates the output of `iptables-save` into the model of `rules.py`. It performs no I/O.

A match or target that is not listed here is never guessed: it becomes `Opaque.UNSUPPORTED` or `Verdict.UNKNOWN`.
Source: iptables-extensions(8).
"""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field

from datapath.checks.host_firewall.rules import (
    ALL_BITS,
    STATES,
    TCP_FLAGS,
    Action,
    AnyOf,
    BaseChain,
    Condition,
    Field,
    Jump,
    Match,
    Not,
    Opaque,
    Overwrite,
    Rule,
    Table,
    Verdict,
    address_range,
    exactly,
    has_any_bit,
    protocol_number,
)

PRIORITIES = {"raw": -300, "mangle": -150, "nat": -100, "filter": 0, "security": 50}
VERDICTS = {"ACCEPT": Verdict.ACCEPT, "DROP": Verdict.DROP, "REJECT": Verdict.DROP, "RETURN": Verdict.RETURN}
NEUTRAL_TARGETS = (
    *("AUDIT", "CHECKSUM", "CLASSIFY", "CONNSECMARK", "DSCP", "LOG", "NFLOG"),
    *("SECMARK", "SET", "TCPMSS", "TOS", "TRACE"),
)
"""The targets that continue with the next rule, and change no `Field`."""
NEUTRAL_MODULES = ("comment", "nfacct")
VARIABLE_MODULES = (
    *("connlimit", "connmark", "hashlimit", "ipvs", "limit", "mac"),
    *("owner", "policy", "recent", "set"),
)
IPV6_EXTENSION_MODULES = ("rt", "hbh", "dst")
"""They match only packets with an extension header, which ordinary traffic lacks."""
NEVER = AnyOf(())
WORD = re.compile(r'"(?:\\.|[^"\\])*"|\S+')
TEXT_OPTIONS = ("--comment", "--log-prefix", "--nflog-prefix")
"""Their value may look like an option."""
GENERAL_OPTIONS = ("-s", "-d", "-i", "-o", "-p", "-f")

OPTIONS: dict[str, Callable[[str], Condition]] = {
    "-s": lambda text: Match(Field.SOURCE, (address_range(text),)),
    "-d": lambda text: Match(Field.DESTINATION, (address_range(text),)),
    "-i": lambda text: _interface(Field.IN_INTERFACE, text),
    "-o": lambda text: _interface(Field.OUT_INTERFACE, text),
    "-p": lambda text: Match(Field.PROTOCOL, exactly(protocol_number(text))),
    "-f": lambda _: NEVER,
    "--src-range": lambda text: Match(Field.SOURCE, (address_range(text),)),
    "--dst-range": lambda text: Match(Field.DESTINATION, (address_range(text),)),
    "--sport": lambda text: _ports(Field.SOURCE_PORT, text),
    "--sports": lambda text: _ports(Field.SOURCE_PORT, text),
    "--dport": lambda text: _ports(Field.DESTINATION_PORT, text),
    "--dports": lambda text: _ports(Field.DESTINATION_PORT, text),
    "--ports": lambda text: AnyOf(((_ports(Field.SOURCE_PORT, text),), (_ports(Field.DESTINATION_PORT, text),))),
    "--ctorigdst": lambda text: Match(Field.ORIGINAL_DESTINATION, (address_range(text),)),
    "--ctorigdstport": lambda text: _ports(Field.ORIGINAL_PORT, text),
    "--ctstate": lambda text: AnyOf(tuple((_state(name),) for name in text.split(","))),
    "--state": lambda text: AnyOf(tuple((_state(name),) for name in text.split(","))),
    "--tcp-flags": lambda text: _tcp_flags(*text.split()),
    "--mark": lambda text: Match(Field.MARK, exactly(int(text.partition("/")[0], 0)), _mask(text)),
    "--dst-type": lambda text: Match(Field.DESTINATION_TYPE, tuple(text.lower().split(","))),
    "--pkt-type": lambda text: Match(Field.PACKET_TYPE, (text.replace("unicast", "host"),)),
    "--physdev-is-bridged": lambda _: Match(Field.IS_BRIDGED, exactly(True)),
}
"""Each function raises ValueError or LookupError for a value that it does not support."""


@dataclass(slots=True)
class Listing:
    """The lines of one table."""

    policies: dict[str, Verdict] = field(default_factory=dict)
    lines: dict[str, list[str]] = field(default_factory=dict)
    """The `-A` lines of each chain."""


@dataclass(slots=True)
class _Option:
    name: str
    is_negated: bool
    value: str = ""


def split_tables(output: str) -> dict[str, Listing]:
    """Return the tables in the output of `iptables-save`, by name."""
    tables: dict[str, Listing] = {}
    listing = Listing()
    # A quoted comment may contain newlines.
    for line in re.findall(r'(?:(?<= )"(?:\\.|[^"\\])*"|.)+', output):
        match line.split(maxsplit=2):
            case [name] if name.startswith("*"):
                listing = tables.setdefault(name[1:], Listing())
            case [chain, policy, *_] if chain.startswith(":"):
                listing.lines[chain[1:]] = []
                if policy in VERDICTS:
                    listing.policies[chain[1:]] = VERDICTS[policy]
            case ["-A", chain, *_]:
                listing.lines.setdefault(chain, []).append(line)
    return tables


def parse_table(listing: Listing, *, family: str, name: str, program: str) -> Table:
    """Return the table that a listing describes."""
    base_chains = tuple(
        BaseChain(chain, chain.lower(), PRIORITIES.get(name, 0), policy, is_nat=name == "nat")
        for chain, policy in listing.policies.items()
    )
    chains = {
        chain: tuple(rule for line in lines for rule in parse_rule(line, listing.lines))
        for chain, lines in listing.lines.items()
    }
    return Table(family, name, program, base_chains, chains)


def parse_rule(line: str, chains: Collection[str]) -> tuple[Rule, ...]:
    """Return the rule of an `-A` line; nothing if it has no effect. `chains` are those of its table."""
    conditions: list[Condition] = []
    action: Action | None = None
    _, chain, *words = WORD.findall(line)
    for head, *options in _clauses(words):
        if head.name == "-m":
            conditions += _module_conditions(head.value, options)
        elif head.name not in ("-j", "-g"):
            conditions += map(_condition, (head, *options))
        elif head.value in chains:
            action = Jump(head.value, is_goto=head.name == "-g")
        else:
            action = _target(head.value, {option.name: option.value for option in options})
    return () if action is None else (Rule(tuple(conditions), action, chain, f"the rule '{line}'"),)


def _clauses(words: list[str]) -> list[list[_Option]]:
    """Group the words of a rule. Each clause is a general option, or a module or target with its own options."""
    clauses: list[list[_Option]] = []
    for previous, word in zip(("", *words), words, strict=False):
        is_value = previous in (*TEXT_OPTIONS, "-i", "-o") and not clauses[-1][-1].value
        if not is_value and word.startswith("-"):
            if not clauses or word in ("-m", "-j", "-g", *GENERAL_OPTIONS):
                clauses.append([])
            clauses[-1].append(_Option(word, is_negated=previous == "!"))
        elif clauses and (is_value or word != "!"):
            option = clauses[-1][-1]
            option.value = f"{option.value} {word}".lstrip()
    return clauses


def _module_conditions(module: str, options: list[_Option]) -> Iterator[Condition]:
    names = [option.name for option in options]
    if module in NEUTRAL_MODULES or (module in ("tcp", "udp") and not options):
        return
    if module in IPV6_EXTENSION_MODULES:
        yield NEVER
    elif module == "rpfilter":
        yield Match(Field.HAS_REVERSE_PATH, exactly("--invert" not in names))
    elif module == "physdev":
        yield from (_condition(option) if option.name in OPTIONS else Opaque.VARIABLE for option in options)
    elif module in VARIABLE_MODULES:
        yield Opaque.VARIABLE
    elif not options or "--limit-iface-in" in names or "--limit-iface-out" in names:
        yield Opaque.UNSUPPORTED
    else:
        yield from map(_condition, options)


def _condition(option: _Option) -> Condition:
    try:
        condition = OPTIONS[option.name](option.value)
    except ValueError, LookupError:
        return Opaque.UNSUPPORTED
    return Not(condition) if option.is_negated else condition


def _target(name: str, options: dict[str, str]) -> Action | None:
    if name == "MARK" and "--set-xmark" in options:
        setting = options["--set-xmark"]
        return Overwrite(Field.MARK, int(setting.partition("/")[0], 0) | _mask(setting))
    if name == "CONNMARK":
        changed = int(options.get("--nfmask", "-1"), 0) | int(options.get("--ctmask", "-1"), 0)
        return Overwrite(Field.MARK, changed) if "--restore-mark" in options else None
    if name == "NOTRACK" or "--notrack" in options:
        return Overwrite(Field.STATE)
    return None if name in (*NEUTRAL_TARGETS, "CT") else VERDICTS.get(name, Verdict.UNKNOWN)


def _interface(direction: Field, name: str) -> Condition:
    if name.endswith("*"):
        raise ValueError("an asterisk is not a wildcard in iptables")
    return Match(direction, (f"{name[:-1]}*" if name.endswith("+") else name,))


def _ports(port: Field, text: str) -> Condition:
    bounds = (item.split(":") for item in text.split(","))
    return Match(port, tuple(range(int(ends[0]), int(ends[-1]) + 1) for ends in bounds))


def _state(name: str) -> Condition:
    return Match(Field.IS_DNAT, exactly(True)) if name == "DNAT" else has_any_bit(Field.STATE, STATES[name.lower()])


def _tcp_flags(*lists: str) -> Condition:
    mask, value = (sum(TCP_FLAGS[name] for name in names.lower().split(",") if name != "none") for names in lists)
    return Match(Field.TCP_FLAGS, exactly(value), mask)


def _mask(text: str) -> int:
    """Return the mask of `value[/mask]`."""
    _, _, mask = text.partition("/")
    return int(mask, 0) if mask else ALL_BITS
