"""The chains of `weave-policy` that judge the clients of Docker's published ports while their addresses are known.

A container sees the address of its bridge in place of two kinds of client: those of Docker's userland proxy, and those
that the host forwards and masquerades. At the container, the eBPF programs admit such a client only with the mark
`JUDGED` (`hidden_client` in `bpf/secondary.h`), so deleting the table opens nothing.

    to_proxy     Drops the clients of the proxy that the policies deny. DNAT takes all others past the hook `input`.
    from_proxy   Drops what the proxy sends to such a client.
    from_host    Marks the host's packets to containers. Among them are those of the proxy, and the eBPF programs judge
                 the others as 127.0.0.1.
    masqueraded  Marks the forwarded and masqueraded packets of admitted clients. It drops nothing, because a service
                 may have translated the same port.
    unadmitted   Counts and drops.
    guarded      Has no effect. Its notes and the sets `clients_…` hold the `GuardedPorts`.

They share the table with the egress rules, so the previous release removes them when it takes over.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from core.defaults import DOCKER_BRIDGE, OTHER_DOCKER_BRIDGES
from core.kernel.policy_objects import GuardedPorts
from core.types import address_of, address_text
from datapath.firewall import hooks
from datapath.firewall.expressions import (
    IS_NOT_TRANSLATED,
    IS_TRANSLATED,
    PROTOCOLS,
    parse_ranges,
    range_set,
    set_mark,
    version_of,
)
from datapath.firewall.table import Chain, Noted, Rule, Set, chains_of
from datapath.firewall.writer import Listing
from datapath.packet_mark import JUDGED

HOOKS = {
    "guarded": None,
    "unadmitted": None,
    "to_proxy": hooks.POLICY_TO_PROXY,
    "from_proxy": hooks.POLICY_FROM_PROXY,
    "from_host": hooks.POLICY_FROM_HOST,
    "masqueraded": hooks.POLICY_MASQUERADED,
}
REFUSAL_SETS = {4: "unadmitted4", 6: "unadmitted6"}
"""By IP version, the sets that the table must have for the denied connections."""
WILDCARDS = ("0.0.0.0", "::")
NOTE = re.compile(r"(\S+) (\d+) (\d+) (\d+) (\d+) (True|False) (clients_\w+)")
"""The fields of `GuardedPorts`, with the name of a set last in place of the clients."""
TO_BRIDGE = 'meta oifkind "bridge"'
MAY_MARK = ("meta mark 0", *(f'oifname "{name}"' for name in (DOCKER_BRIDGE, *OTHER_DOCKER_BRIDGES)))
"""An uplink may be a bridge too. There, the rules of another program may compare the whole mark that it has set."""


def sets(guarded: Sequence[GuardedPorts]) -> tuple[Set, ...]:
    """Return a set for each list of admitted clients, and for the host's ports that share a list."""
    by_name = {_set_name(ports): ports for ports in guarded}
    clients = (range_set(name, version_of(ports.address), ports.clients) for name, ports in by_name.items())
    return (*clients, *dict.fromkeys(_groups(guarded).values()))


def chains(guarded: Sequence[GuardedPorts]) -> tuple[Chain, ...]:
    """Return the chains. A packet meets a few rules for each list of clients, however many ports share it."""
    rules: list[tuple[str, Rule]] = [("guarded", Noted("", _note(ports))) for ports in guarded]
    for version, ip in PROTOCOLS.items():
        key = f"meta l4proto . {ip} saddr . {ip} daddr . th dport"
        rules.append(("unadmitted", f"update @{REFUSAL_SETS[version]} {{ {key} counter }}"))
    rules.append(("unadmitted", "drop"))
    rules.append(("masqueraded", "ct status & snat == 0 accept"))
    for common, host_ports in _groups(guarded).items():
        rules += _group_rules(common, f"@{host_ports.name}")
    for protocol in dict.fromkeys(ports.protocol for ports in guarded):
        inner = ", ".join(_port_elements((it.port, it.size) for it in guarded if it.protocol == protocol))
        to_container = f"meta l4proto {protocol} th dport {{ {inner} }} {TO_BRIDGE} {IS_NOT_TRANSLATED}"
        rules += (("from_host", f"{to_container} {match} {set_mark(JUDGED)}") for match in MAY_MARK)
    return chains_of(HOOKS, rules)


def parse(listing: Listing) -> Iterator[GuardedPorts]:
    """Yield what an installed table was built from."""
    for match in filter(None, map(NOTE.fullmatch, listing.notes("guarded"))):
        address, *numbers, admits_host, set_name = match.groups()
        protocol, host_port, port, size = map(int, numbers)
        # nft and Python write some IPv6 addresses differently.
        bounds = sorted(tuple(map(address_of, text.split("-"))) for text in parse_ranges(listing.elements(set_name)))
        clients = tuple("-".join(map(address_text, pair)) for pair in bounds)
        yield GuardedPorts(address, protocol, host_port, port, size, clients, admits_host == "True")


def _groups(guarded: Sequence[GuardedPorts]) -> dict[GuardedPorts, Set]:
    """Return the set of the host's ports for each combination of address, protocol and clients."""
    ranges: dict[GuardedPorts, list[tuple[int, int]]] = {}
    for ports in guarded:
        ranges.setdefault(replace(ports, host_port=0, port=0, size=0), []).append((ports.host_port, ports.size))
    return {common: _named_port_set(_port_elements(members)) for common, members in ranges.items()}


def _named_port_set(elements: tuple[str, ...]) -> Set:
    """nft 1.0.6 lists an anonymous set after `ct original proto-dst` in a form that it cannot load again."""
    return Set(f"ports_{_digest(elements)}", "type inet_service; flags interval", elements)


def _group_rules(common: GuardedPorts, host_ports: str) -> Iterator[tuple[str, str]]:
    """Yield the chain and text of the rules for ports with the same address, protocol and clients."""
    version = version_of(common.address)
    ip, clients = PROTOCOLS[version], f"@{_set_name(common)}"

    def at_port(address_key: str, port_key: str) -> str:
        address = "" if common.address in WILDCARDS else f" {address_key} {common.address}"
        return f"meta nfproto ipv{version} meta l4proto {common.protocol} {port_key} {host_ports}{address}"

    arriving, leaving = at_port(f"{ip} daddr", "th dport"), at_port(f"{ip} saddr", "th sport")
    translated = f"{IS_TRANSLATED} ct direction original {at_port(f'ct original {ip} daddr', 'ct original proto-dst')}"
    yield "to_proxy", f'{arriving} iifname != "lo" {ip} saddr != {clients} goto unadmitted'
    yield "from_proxy", f'{leaving} oifname != "lo" {ip} daddr != {clients} drop'
    yield "masqueraded", f"{translated} ct original {ip} saddr {clients} {TO_BRIDGE} {set_mark(JUDGED)}"
    if common.admits_host:
        yield "from_host", f"{translated} {set_mark(JUDGED)}"
    else:
        yield "to_proxy", f'{arriving} iifname "lo" goto unadmitted'
        yield "from_proxy", f'{leaving} oifname "lo" drop'


def _port_elements(ranges: Iterable[tuple[int, int]]) -> tuple[str, ...]:
    """Return a set's elements, given the first port and the size of ranges. An old nft rejects overlapping ones."""
    merged: list[tuple[int, int]] = []
    for first, size in sorted(ranges):
        last = first + size - 1
        if merged and first <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return tuple(str(first) if first == last else f"{first}-{last}" for first, last in merged)


def _set_name(ports: GuardedPorts) -> str:
    return f"clients_{version_of(ports.address)}_{_digest(ports.clients)}"


def _digest(elements: Iterable[str]) -> str:
    return hashlib.blake2s(" ".join(elements).encode(), digest_size=8).hexdigest()


def _note(ports: GuardedPorts) -> str:
    fields = (ports.address, ports.protocol, ports.host_port, ports.port, ports.size, ports.admits_host)
    return " ".join((*map(str, fields), _set_name(ports)))
