"""Generates the nftables maps and rules that forward load-balanced and published ports to their backends (DNAT).

Each IP version has two maps from ports to backends. `addresses<version>` holds the ports that are bound to one local
address, and takes precedence. `ports<version>` holds the ports that are open on all local addresses. A new connection
therefore costs at most two lookups, regardless of the number of ports.

For load balancing, each port has a fixed number of map elements, called slots, which are spread evenly over the port's
backends. The rule picks a random slot for each new connection. If a port has more backends than slots, the surplus
backends get no traffic. They still get elements, with slot numbers that are never picked, so that the complete list of
backends can be read back from the map.

Scripts use nft's native syntax, because its JSON format lacks `typeof`.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from core.kernel.nat_objects import Listener
from core.ordered_set import OrderedSet

FAMILY = "inet"
PROTOCOLS = {"tcp": 6, "udp": 17, "sctp": 132}
PROTOCOL_NAMES: dict[str | int, str] = {key: name for name, number in PROTOCOLS.items() for key in (name, number)}
"""nft prints a protocol as a name or as a number, depending on /etc/protocols."""
VERSIONS = {4: "ip", 6: "ip6"}
PORT = "meta l4proto . th dport"
SKIP_NON_LOCAL = "fib daddr type != local accept"
Elements = dict[tuple[str, str], str]
"""Elements of maps and sets in nft's syntax: (name, key) → value. Sets have empty values."""


@dataclass(frozen=True, slots=True)
class DnatMaps:
    """The layout of the DNAT maps in one table."""

    slots: int = 0
    """Slots per port for load balancing; 0 if a port has at most one backend per IP version."""

    def declarations(self) -> Iterator[str]:
        """Yield the map declarations for the table's definition."""
        for name, ip, key in self._maps():
            yield f"map {name} {{ typeof {key} : {ip} daddr . th dport; }}"

    def rules(self) -> Iterator[tuple[str, str]]:
        """Yield each map's name and the rule that applies it, in order of precedence."""
        for name, ip, key in self._maps():
            yield name, f"dnat {ip} addr . port to {key} map @{name}"

    def elements(self, listeners: Iterable[Listener]) -> Elements:
        """Return the map elements for these listeners."""
        elements: Elements = {}
        for listener in listeners:
            backends: dict[int, list[str]] = {}
            for address, port in listener.targets:
                parsed = ipaddress.ip_address(address)
                backends.setdefault(parsed.version, []).append(f"{parsed} . {port}")
            prefix, key = "ports", port_key(listener.protocol, listener.port)
            if listener.address:
                prefix, key = "addresses", f"{ipaddress.ip_address(listener.address)} . {key}"
            for version, values in backends.items():
                for slot in range(max(self.slots, len(values))):
                    elements[f"{prefix}{version}", f"{key} . {slot}" if self.slots else key] = values[
                        slot % len(values)
                    ]
        return elements

    def listeners(self, elements: Elements) -> tuple[Listener, ...]:
        """Return the sorted listeners that these elements describe; the inverse of `elements`."""
        backends: dict[tuple[str, str, int], OrderedSet[tuple[str, int]]] = {}
        for (_, key), value in elements.items():
            if value:
                parts = key.split(" . ")
                *address, protocol, port = parts[:-1] if self.slots else parts
                backend, _, backend_port = value.partition(" . ")
                listener_key = (PROTOCOL_NAMES[int(protocol)], "".join(address), int(port))
                backends.setdefault(listener_key, OrderedSet()).add((backend, int(backend_port)))
        return tuple(
            Listener(*listener_key, tuple(sorted(targets))) for listener_key, targets in sorted(backends.items())
        )

    def parse(self, items: Iterable[dict[str, Any]]) -> Elements:
        """Return the elements of all maps and sets in nft's JSON listing of a table."""
        collections = filter(None, (item.get("set") or item.get("map") for item in items))
        return dict(self._parse(item["name"], element) for item in collections for element in item.get("elem", ()))

    def _parse(self, name: str, element: Any) -> tuple[tuple[str, str], str]:
        """Convert one element. An unknown form yields an element that we never write, so the table gets repaired."""
        match element:
            case int(port):
                return (name, str(port)), ""
            case {"concat": [protocol, int(port)]} if protocol in PROTOCOL_NAMES:
                return (name, port_key(protocol, port)), ""
            case [{"concat": [*key]}, {"concat": [str(backend), int(backend_port)]}]:
                slot = key[-1:] if self.slots else []
                match key[: len(key) - len(slot)]:
                    case [*address, protocol, int(port)] if protocol in PROTOCOL_NAMES:
                        parts = (*address, port_key(protocol, port), *slot)
                        return (name, " . ".join(map(str, parts))), f"{backend} . {backend_port}"
        return (name, json.dumps(element)), ""

    def _maps(self) -> Iterator[tuple[str, str, str]]:
        """Yield the name, IP protocol and key expression of each map."""
        key = f"{PORT} . numgen random mod {self.slots}" if self.slots else PORT
        for version, ip in VERSIONS.items():
            yield f"addresses{version}", ip, f"{ip} daddr . {key}"
            yield f"ports{version}", ip, key


def port_key(protocol: str | int, port: int) -> str:
    """Return a value of the expression `PORT`."""
    return f"{PROTOCOLS[PROTOCOL_NAMES[protocol]]} . {port}"


def element_commands(verb: str, table: str, elements: Iterable[tuple[tuple[str, str], str]]) -> str:
    """Return one nft command for each map or set."""
    by_name: dict[str, list[str]] = {}
    for (name, key), value in elements:
        by_name.setdefault(name, []).append(f"{key} : {value}" if value else key)
    return "".join(
        f"{verb} element {FAMILY} {table} {name} {{ {', '.join(items)} }}\n" for name, items in by_name.items()
    )


def difference(listeners: Iterable[Listener], others: Iterable[Listener]) -> tuple[Listener, ...]:
    """Return the listeners that are not among `others`."""
    known = dict.fromkeys(others)
    return tuple(listener for listener in listeners if listener not in known)
