"""Translates the comparisons in nft's JSON into the conditions of `rules.py`. It performs no I/O."""

from collections.abc import Iterator, Mapping
from typing import Any

from datapath.checks.host_firewall.rules import (
    ALL_BITS,
    STATES,
    TCP_FLAGS,
    AnyOf,
    Condition,
    Field,
    Match,
    Not,
    Opaque,
    Value,
    address_range,
    exactly,
    has_any_bit,
    protocol_number,
)

Json = Any
"""An expression or statement. Its shape depends on the version of nft."""
Sets = Mapping[str, list[Json]]
"""The elements of named sets and maps, by `@name`."""

META_FIELDS = {
    "iif": Field.IN_INTERFACE,
    "iifname": Field.IN_INTERFACE,
    "oif": Field.OUT_INTERFACE,
    "oifname": Field.OUT_INTERFACE,
    "l4proto": Field.PROTOCOL,
    "nfproto": Field.VERSION,
    "protocol": Field.VERSION,
    "mark": Field.MARK,
    "pkttype": Field.PACKET_TYPE,
}
IP_FIELDS = {"saddr": Field.SOURCE, "daddr": Field.DESTINATION, "protocol": Field.PROTOCOL, "nexthdr": Field.PROTOCOL}
TRANSPORT_FIELDS = {"sport": Field.SOURCE_PORT, "dport": Field.DESTINATION_PORT, "flags": Field.TCP_FLAGS}
NAME_FIELDS = (Field.IN_INTERFACE, Field.OUT_INTERFACE, Field.DESTINATION_TYPE, Field.PACKET_TYPE)
VERSIONS = {"ip": 4, "ipv4": 4, "ip6": 6, "ipv6": 6}
SYMBOLS = {Field.STATE: STATES, Field.TCP_FLAGS: TCP_FLAGS, Field.VERSION: VERSIONS}
TRANSPORT_HEADERS = ("tcp", "udp", "udplite", "sctp", "dccp", "icmp", "icmpv6", "igmp", "esp", "ah", "comp", "gre")
CT_STATUS = {"ct": {"key": "status"}}


def match_conditions(left: Json, operator: str, right: Json, sets: Sets) -> tuple[Condition, ...]:
    """Return the conditions of a comparison, including the protocols that it implies."""
    implied = tuple(_implied_protocols(left))
    if isinstance(right, str) and right.startswith("@") and right not in sets:
        return (*implied, Opaque.VARIABLE)
    try:
        return (*implied, _comparison(left, operator, right, sets))
    except ValueError, LookupError:
        return (*implied, Opaque.UNSUPPORTED)


def set_elements(expression: Json, sets: Sets) -> list[Json] | None:
    """Return the elements of an anonymous or named set or map; None for any other expression."""
    match expression:
        case {"set": list(elements)}:
            return elements
        case str(name):
            return sets.get(name)
    return None


def _implied_protocols(expression: Json) -> Iterator[Condition]:
    """Yield the conditions that nft does not print: `tcp dport != 22` matches only TCP."""
    match expression:
        case {"payload": {"protocol": header}} if header in VERSIONS:
            yield Match(Field.VERSION, exactly(VERSIONS[header]))
        case {"payload": {"protocol": header}} if header in TRANSPORT_HEADERS:
            yield Match(Field.PROTOCOL, exactly(protocol_number(header)))
        case {"ct": {"key": "ip daddr" | "ip6 daddr" as key}}:
            yield Match(Field.VERSION, exactly(VERSIONS[key.split()[0]]))
        case {"concat": parts} | {"&": parts}:
            for part in parts:
                yield from _implied_protocols(part)


def _comparison(left: Json, operator: str, right: Json, sets: Sets) -> Condition:
    """Return a comparison as a condition. Like all functions below, raises ValueError or LookupError if unsupported."""
    if operator in ("!=", "!"):
        return Not(_comparison(left, "==" if operator == "!=" else "in", right, sets))
    if (left, operator, right) in ((CT_STATUS, "in", "dnat"), ({"&": [CT_STATUS, "dnat"]}, "==", "dnat")):
        return Match(Field.IS_DNAT, exactly(True))
    elements = set_elements(right, sets)
    if elements is not None:
        return _membership(left, [_key_of(element) for element in elements])
    if operator == "==":
        return _membership(left, [right])
    field = _field(left)
    number = _number(field, right)
    if operator == "in" and field in (Field.STATE, Field.TCP_FLAGS):
        return has_any_bit(field, number)
    below, up_to = Match(field, (range(number),)), Match(field, (range(number + 1),))
    orderings: dict[str, Condition] = {"<": below, "<=": up_to, ">": Not(up_to), ">=": Not(below)}
    return orderings[operator]


def _key_of(element: Json) -> Json:
    """Return a set element without its comment, counter or timeout."""
    match element:
        case {"elem": {"val": key, **rest}} if rest.keys() <= {"comment", "counter", "timeout", "expires"}:
            return key
        case "*" | list():
            raise ValueError("a catch-all element, or an element of a map")
    return element


def _membership(left: Json, keys: list[Json]) -> Condition:
    match left, keys:
        case {"concat": parts}, _:
            return AnyOf(tuple(_concatenation(parts, key) for key in keys))
        case {"fib": {"result": "oif", "flags": ["saddr", *_]}}, [False | True | 0 as exists]:
            return Match(Field.HAS_REVERSE_PATH, exactly(exists))
        case {"&": [operand, bits]}, _:
            field = _field(operand)
            mask = _number(field, bits)
        case _, [list()]:
            raise ValueError("versions of nft disagree about a list of flags without a mask")
        case _:
            field, mask = _field(left), ALL_BITS
    return Match(field, tuple(_value(field, key) for key in keys), mask)


def _concatenation(parts: list[Json], key: Json) -> tuple[Condition, ...]:
    match key:
        case {"concat": values}:
            return tuple(_membership(part, [value]) for part, value in zip(parts, values, strict=True))
    raise ValueError(f"not a concatenation: {key}")


def _field(expression: Json) -> Field:
    match expression:
        case {"meta": {"key": key}}:
            return META_FIELDS[key]
        case {"payload": {"protocol": "ip" | "ip6", "field": name}}:
            return IP_FIELDS[name]
        case {"payload": {"protocol": "tcp" | "udp" | "th", "field": name}}:
            return TRANSPORT_FIELDS[name]
        case {"ct": {"key": "state"}}:
            return Field.STATE
        case {"ct": {"key": "proto-dst", "dir": "original"}}:
            return Field.ORIGINAL_PORT
        case {"ct": {"key": "ip daddr" | "ip6 daddr", "dir": "original"}}:
            return Field.ORIGINAL_DESTINATION
        case {"fib": {"result": "type", "flags": ["daddr"]}}:
            return Field.DESTINATION_TYPE
    raise ValueError(f"unsupported expression: {expression}")


def _value(field: Field, key: Json) -> Value:
    match key:
        case str(name) if field in NAME_FIELDS:
            return name
        case {"prefix": {"addr": str(address), "len": length}}:
            return address_range(f"{address}/{length}")
        case {"range": [first, last]} if field is not Field.PROTOCOL:
            return range(_number(field, first), _number(field, last) + 1)
    return exactly(_number(field, key))[0]


def _number(field: Field, value: Json) -> int:
    match value:
        case int(number) if field not in (*NAME_FIELDS, Field.VERSION):
            return number
        case list(flags) | {"|": flags}:
            return sum(_number(field, flag) for flag in flags)
        case str(address) if field in (Field.SOURCE, Field.DESTINATION, Field.ORIGINAL_DESTINATION):
            return address_range(address).start
        case str(name):
            return protocol_number(name) if field is Field.PROTOCOL else SYMBOLS[field][name]
    raise ValueError(f"unsupported value: {value}")
