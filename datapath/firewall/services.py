"""Load balancing for services: the nftables table `weave-services`, which leads ports of this host to endpoints.

The driver calls `ensure` with all listeners (`core.kernel.nat_objects`), `observe` to read them back, and `remove`.

The endpoints are in nftables maps. So a connection costs the same with any number of services: at most two look-ups,
and only for its first packet. Each listener has `SLOTS` elements in a map, spread evenly over its targets, and a random
number selects one. If a listener has more targets than that, only the first `SLOTS` get connections. The others have
elements as well, which no random number reaches, so that `observe` returns what `ensure` was given.

    prerouting, output    Packets for an address of this host and a port in a map go to a target of that port. A port of
                          one address comes before the same port of all addresses, and serves only clients in the
                          containers' network. Callers on loopback are led only for the ports in the set `loopback`.
    postrouting           Connections through a port of all addresses that leave the containers' network again are
                          masqueraded; otherwise the answers would not come back through this host.
                          `datapath.firewall.nat` does the same for connections into the network.
    input                 Keeps containers away from loopback (`datapath.firewall.loopback`).
    forward, unmark       Exist only where other firewalls would drop these packets; they are marked, so that the others
                          accept them (`datapath.firewall.iptables_accept`).

The priorities come before the usual ones for NAT, -100 and 100. Existing TCP connections keep their endpoint, because
the kernel does not read the maps again for them. UDP flows never end, so they are moved when a listener changes.
"""

from __future__ import annotations

import errno
import ipaddress
import itertools
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from core.kernel.nat_objects import Listener, Services
from datapath.devices import interfaces
from datapath.devices.host_devices import ObjectConflict
from datapath.firewall import conntrack, iptables_accept, loopback, nftables, published_ports
from datapath.firewall.iptables_accept import MARK, TRANSLATED
from datapath.firewall.nat import FORWARD_PRIORITY, UNMARK, UNMARK_PRIORITY, needs_marks
from datapath.firewall.nftables_cache import NftablesCache, forward_chains

FAMILY = "inet"
TABLE = "weave-services"
SLOTS = 16
PROTOCOLS = {"tcp": 6, "udp": 17}
NAMES: dict[str | int, str] = {"tcp": "tcp", "udp": "udp", 6: "tcp", 17: "udp"}
"""Names of protocols, by the names and numbers that nft may print."""
VERSIONS = {4: "ip", 6: "ip6"}
PORT = "meta l4proto . th dport"
SLOT = f"numgen random mod {SLOTS}"
OUTBOUND_ACTIONS = {
    "postrouting": "masquerade",
    "forward": f"meta mark set meta mark | {MARK}",
    UNMARK: f"meta mark set meta mark & {0xFFFF_FFFF ^ MARK}",
}
"""By chain, the action for connections through a port of all addresses that leave the containers' network again."""
PLAIN_NAME = re.compile(r"[\w.-]+", re.ASCII)
"""Matches names of devices that need no quoting in nft's language."""
CHAINS: dict[str, tuple[str, str, int]] = {
    "prerouting": ("nat", "prerouting", -110),
    "output": ("nat", "output", -110),
    "postrouting": ("nat", "postrouting", 95),
    "input": ("filter", "input", FORWARD_PRIORITY),
    "forward": ("filter", "forward", FORWARD_PRIORITY),
    UNMARK: ("filter", "forward", UNMARK_PRIORITY),
}
"""Type, hook and priority of each chain."""
MARKING_CHAINS = ("forward", UNMARK)
"""Chains that exist only if marks are needed, because they slow down every packet."""
Elements = dict[tuple[str, str], str]
"""Elements of maps and sets in nft's syntax: (name, key) → value. Sets have empty values."""


@dataclass(frozen=True, slots=True)
class _Table:
    """The table as it was observed."""

    services: Services
    has_marks: bool
    """Whether it has the chains that set and clear marks."""


def observe(bridge: str, rules: NftablesCache) -> Services | None:
    """Return the listeners in the table; None when there is no table. `rules` is a cache of tables. Raises: OSError."""
    table = rules.recall(lambda: _read(bridge), TABLE)
    if table is None:
        return None
    is_accepted = (table.has_marks or not needs_marks(rules)) and _has_right_accept_rule(table.services, bridge, rules)
    return table.services if is_accepted and loopback.is_routed(bridge) else replace(table.services, is_whole=False)


def ensure(wanted: Services, bridge: str, rules: NftablesCache) -> bool:
    """Create or change the table in one transaction; say whether anything was different.

    Raises: OSError, EAGAIN when somebody else changes it at the same time; ObjectConflict for a bridge
    with a name that nft might read as something else."""
    table = rules.recall(lambda: _read(bridge), TABLE)
    with_marks = needs_marks(rules) or (table is not None and table.has_marks)
    is_whole = table is not None and table.services.is_whole and table.has_marks == with_marks
    had = table.services.listeners if table is not None and is_whole else ()
    old, new = _difference(had, wanted.listeners), _difference(wanted.listeners, had)
    has_changed_rule = _ensure_accept_rule(wanted, bridge, rules)
    if is_whole and not old and not new:
        return loopback.route(bridge, is_on=True) or has_changed_rule
    try:
        if is_whole:
            nftables.change_table(TABLE, _change(old, new))
        else:
            nftables.define_table(TABLE, _script(wanted, bridge, with_marks=with_marks))
    except (FileExistsError, FileNotFoundError) as error:
        raise BlockingIOError(errno.EAGAIN, f"somebody else has changed table {TABLE}") from error
    rules.replaced(_Table(wanted, with_marks), TABLE)
    loopback.route(bridge, is_on=True)
    _reset_udp_flows(wanted, (*old, *new))
    return True


def remove(bridge: str, rules: NftablesCache) -> bool:
    """Remove the table; say whether it was there. Raises: OSError."""
    table = rules.recall(lambda: _read(bridge), TABLE)
    _ensure_accept_rule(Services(()), bridge, rules)
    if table is not None and not published_ports.PortsTable(bridge).observe():
        loopback.route(bridge, is_on=False)
    if table is None or not nftables.remove_table(FAMILY, TABLE):
        return False
    _reset_udp_flows(Services(()), table.services.listeners)
    return True


def trial_script() -> str:
    """Return a script that `nft --check` accepts only if this kernel supports these rules; it is never executed."""
    return _script(Services(()), "weave", with_marks=True)


def _ensure_accept_rule(wanted: Services, bridge: str, rules: NftablesCache) -> bool:
    """Add or remove the iptables rule for external endpoints; return whether that was necessary. Raises: OSError."""
    if _has_right_accept_rule(wanted, bridge, rules):
        return False
    if _has_external_targets(wanted, bridge):
        iptables_accept.ensure(VERSIONS, TRANSLATED)
    else:
        iptables_accept.remove(TRANSLATED)
    return True


def _has_right_accept_rule(wanted: Services, bridge: str, rules: NftablesCache) -> bool:
    """Return whether iptables has the rule for external endpoints wherever it is needed, and only if it is."""
    chains = [shown for _, shown in forward_chains(rules)]
    if any(map(iptables_accept.would_drop, chains)) and _has_external_targets(wanted, bridge):
        return not any(iptables_accept.is_missing(TRANSLATED, shown) for shown in chains)
    has_rule = any(iptables_accept.is_present(TRANSLATED, shown) for shown in chains)
    return not has_rule or _has_external_targets(wanted, bridge)


def _has_external_targets(wanted: Services, bridge: str) -> bool:
    """Return whether a port of all addresses forwards to an endpoint outside the subnets of our bridge."""
    link = interfaces.find(bridge)
    own = () if link is None else interfaces.addresses(link.index)
    subnets = [ipaddress.ip_interface(item.cidr).network for item in own]
    targets = {address: None for item in wanted.listeners if not item.address for address, _ in item.targets}
    return not all(any(target in subnet for subnet in subnets) for target in map(ipaddress.ip_address, targets))


def _difference(listeners: tuple[Listener, ...], others: tuple[Listener, ...]) -> tuple[Listener, ...]:
    known = dict.fromkeys(others)
    return tuple(listener for listener in listeners if listener not in known)


def _reset_udp_flows(wanted: Services, changed: tuple[Listener, ...]) -> None:
    """Remove UDP flows to changed ports from conntrack if their endpoint is no longer a target of the port."""
    targets = {(item.address, item.port): item.targets for item in wanted.listeners if item.protocol == "udp"}
    ports = tuple({listener.port: None for listener in changed if listener.protocol == "udp"})
    conntrack.delete_stale_udp(
        ports, lambda port, target: target not in targets.get(port, targets.get(("", port[1]), ()))
    )


def _change(old_listeners: tuple[Listener, ...], new_listeners: tuple[Listener, ...]) -> str:
    """Return the commands that replace some listeners by others."""
    old, new = _elements(old_listeners), _elements(new_listeners)
    removed = ((listener_key, "") for listener_key, value in old.items() if new.get(listener_key) != value)
    added = ((listener_key, value) for listener_key, value in new.items() if old.get(listener_key) != value)
    # Unlike `add`, `create` fails when the element exists already.
    return _element_commands("delete", removed) + _element_commands("create", added)


def _script(wanted: Services, bridge: str, *, with_marks: bool) -> str:
    """Return the script that replaces the table. It is in nft's own language, because nft's JSON has no `typeof`."""
    if not PLAIN_NAME.fullmatch(bridge):
        raise ObjectConflict(
            f"services need a bridge whose name has letters, digits, '.', '_' and '-' only, not {bridge!r}"
        )
    lines = [f"table {FAMILY} {TABLE}", f"delete table {FAMILY} {TABLE}", f"table {FAMILY} {TABLE} {{"]
    for version, ip in VERSIONS.items():
        lines.append(f"map addresses{version} {{ typeof {ip} daddr . {PORT} . {SLOT} : {ip} daddr . th dport; }}")
        lines.append(f"map ports{version} {{ typeof {PORT} . {SLOT} : {ip} daddr . th dport; }}")
        lines += [f"set {name}{version} {{ typeof th dport; }}" for name in PROTOCOLS]
    lines.append(f"set loopback {{ typeof {PORT}; }}")
    for chain, (kind, hook, priority) in _chains(with_marks=with_marks).items():
        lines.append(f"chain {chain} {{ type {kind} hook {hook} priority {priority}; policy accept;")
        lines += [f'{rule} comment "{comment}"' for comment, rule in _rules(chain, bridge)]
        lines.append("}")
    return "\n".join((*lines, "}", _element_commands("add", _elements(wanted.listeners).items())))


def _chains(*, with_marks: bool) -> dict[str, tuple[str, str, int]]:
    return {name: base for name, base in CHAINS.items() if with_marks or name not in MARKING_CHAINS}


def _rules(chain: str, bridge: str) -> Iterator[tuple[str, str]]:
    """Yield comment and text of each rule in a chain."""
    if chain == "input":
        yield from (("guard", rule) for rule in loopback.guard_rules(bridge))
    elif chain in OUTBOUND_ACTIONS:
        if chain == "postrouting":
            yield "from loopback", loopback.masquerade_rule(bridge)
        yield f"to {bridge}", f'oifname "{bridge}" accept'
        if chain in MARKING_CHAINS:
            yield f"from {bridge}", f'iifname "{bridge}" accept'
        yield "as it was", "ct status & dnat == 0 accept"
        for version, protocol in itertools.product(VERSIONS, PROTOCOLS):
            port = f"meta nfproto ipv{version} meta l4proto {protocol} ct original proto-dst"
            yield f"{protocol}{version}", f"{port} @{protocol}{version} {OUTBOUND_ACTIONS[chain]}"
    else:
        yield from _dnat_rules(chain, bridge)


def _dnat_rules(chain: str, bridge: str) -> Iterator[tuple[str, str]]:
    yield "elsewhere", "fib daddr type != local accept"
    if chain == "output":
        yield "loopback4", f"ip daddr {loopback.SUBNET} {PORT} != @loopback accept"
        yield "loopback6", loopback.SKIP_IPV6
    for version, ip in VERSIONS.items():
        source = f'iifname "{bridge}" ' if chain == "prerouting" else ""
        address = f"{ip} daddr . {PORT} . {SLOT} map @addresses{version}"
        yield f"addresses{version}", f"{source}dnat {ip} addr . port to {address}"
        yield f"ports{version}", f"dnat {ip} addr . port to {PORT} . {SLOT} map @ports{version}"


def _element_commands(verb: str, elements: Iterable[tuple[tuple[str, str], str]]) -> str:
    """Return one command for each map or set."""
    lines: dict[str, list[str]] = {}
    for (name, key), value in elements:
        lines.setdefault(name, []).append(f"{key} : {value}" if value else key)
    return "".join(f"{verb} element {FAMILY} {TABLE} {name} {{ {', '.join(each)} }}\n" for name, each in lines.items())


def _elements(listeners: Iterable[Listener]) -> Elements:
    elements: Elements = {}
    for listener in listeners:
        values: dict[int, list[str]] = {}
        for address, port in listener.targets:
            parsed = ipaddress.ip_address(address)
            values.setdefault(parsed.version, []).append(f"{parsed} . {port}")
        listener_key = f"{PROTOCOLS[listener.protocol]} . {listener.port}"
        if listener.address:
            listener_key = f"{ipaddress.ip_address(listener.address)} . {listener_key}"
        elif not listener.spares_loopback:
            elements["loopback", listener_key] = ""
        for version, each in values.items():
            if not listener.address:
                elements[f"{listener.protocol}{version}", str(listener.port)] = ""
            name = f"addresses{version}" if listener.address else f"ports{version}"
            for slot in range(max(SLOTS, len(each))):
                elements[name, f"{listener_key} . {slot}"] = each[slot % len(each)]
    return elements


def _read(bridge: str) -> _Table | None:
    items = nftables.list_table(FAMILY, TABLE)
    if items is None:
        return None
    chains: dict[str, tuple[str, str, int]] = {}
    rules: list[tuple[str, str]] = []
    elements: Elements = {}
    for item in items:
        if "chain" in item:
            chain = item["chain"]
            chains[chain["name"]] = (chain.get("type", ""), chain.get("hook", ""), chain.get("prio", 0))
        elif "rule" in item:
            rules.append((item["rule"]["chain"], item["rule"].get("comment", "")))
        elif "set" in item or "map" in item:
            table = item.get("set") or item["map"]
            elements.update(_parse_element(table["name"], element) for element in table.get("elem", ()))
    listeners = _listeners(elements)
    has_marks = UNMARK in chains
    is_whole = (
        chains == _chains(with_marks=has_marks)
        and rules == [(chain, comment) for chain in chains for comment, _ in _rules(chain, bridge)]
        and elements == _elements(listeners)
    )
    return _Table(Services(listeners, is_whole=is_whole), has_marks)


def _parse_element(name: str, element: Any) -> tuple[tuple[str, str], str]:
    """Return an element of nft's JSON in our syntax. One in another form becomes an element that we never write."""
    match element:
        case int(port):
            return (name, str(port)), ""
        case {"concat": [protocol, port]} if protocol in NAMES:
            return (name, f"{PROTOCOLS[NAMES[protocol]]} . {port}"), ""
        case [{"concat": [*address, protocol, port, slot]}, {"concat": [target, target_port]}] if protocol in NAMES:
            listener_key = (*address, PROTOCOLS[NAMES[protocol]], port, slot)
            return (name, " . ".join(map(str, listener_key))), f"{target} . {target_port}"
    return (name, json.dumps(element)), ""


def _listeners(elements: Elements) -> tuple[Listener, ...]:
    """Return the listeners that these elements belong to."""
    found: dict[tuple[str, str, int], dict[tuple[str, int], None]] = {}
    for (_, key), value in elements.items():
        if value:
            *address, protocol, port, _ = key.split(" . ")
            target, _, target_port = value.partition(" . ")
            listener_key = (NAMES[int(protocol)], "".join(address), int(port))
            found.setdefault(listener_key, {})[target, int(target_port)] = None
    listeners = []
    for (name, own, number), targets in sorted(found.items()):
        is_spared = not own and ("loopback", f"{PROTOCOLS[name]} . {number}") not in elements
        listeners.append(Listener(name, own, number, tuple(sorted(targets)), is_spared))
    return tuple(listeners)
