"""Parsers and validators for the option values of `weave launch`.

An invalid value raises `SettingsError`, whose message names the option, the value and what is allowed.
"""

import argparse
import ipaddress
import re
from collections.abc import Mapping, Sequence

from adapters.shared.peer_address import parse_target
from core.config import TARGETS_MAX, WEAVE_NET, SeedMode
from core.defaults import DNS_PORT, DOCKER_BRIDGE, MTU_MIN, MTU_MIN_IPV6, NETWORK_PREFIX, NETWORK_RANGE
from core.dns.fqdn import problem_of
from core.formats.durations import duration_ms
from core.formats.numbers import whole_number
from core.ipam.address_range import Universe, subnets_of
from core.types import IPV4, IPV6, PORT_MAX, PeerName, Subnet, address_of

MTU_MAX = 65_485
"""Above this, the packet and its outer headers exceed 65,535 bytes."""
RANGE_PREFIX_MAX = {IPV4: 30, IPV6: 126}
"""At least four addresses, because the first and the last are never assigned."""
NAME_SIZE = 6
NICKNAME_SIZE_MAX = 64
"""Characters, as many as in a host name of Linux."""
INTERFACE_SIZE_MAX = 15
"""Bytes of an interface name: IFNAMSIZ without the terminating zero."""
DOMAIN_SIZE_MAX = 180
"""Characters. The rest is left for the names in the domain, and for the two names in its SOA record."""
SPAN_MAX_MS = 3_600_000
NOT_UNICAST = ("0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32")
"""The IPv4 ranges whose addresses no container can have."""


class SettingsError(Exception):
    """An option is invalid; the message explains why."""


def mtu_min(universe: Universe | None) -> int:
    """Return the smallest MTU that containers may have."""
    has_ipv6 = universe is not None and any(part.family == IPV6 for part in universe.parts)
    return MTU_MIN_IPV6 if has_ipv6 else MTU_MIN


def port_number(value: object) -> int:
    """Parse the peer port. 65,535 is invalid, because VXLAN uses the next port. Raises: SettingsError."""
    return number("--port", value, 1, 65_534)


def number(option: str, value: object, low: int, high: int) -> int:
    """Parse an integer from `low` to `high`, inclusive. Raises: SettingsError."""
    parsed = whole_number(str(value), low, high)
    if parsed is None:
        raise SettingsError(f"{option}: {value} is not a number from {low} to {high}")
    return parsed


def span_ms(option: str, text: str) -> int:
    """Parse a Go duration such as `5s`, `500ms` or `1m`, from 1 ms to 1 h. Raises: SettingsError."""
    span = duration_ms(text) or 0
    if not 0 < span <= SPAN_MAX_MS:
        raise SettingsError(f"{option} {text}: expected a duration such as 5s or 500ms, up to one hour")
    return span


def http_listener(option: str, text: str) -> str:
    """Check a listen address: `host:port`, empty, or for `--http-addr` also a path. Raises: SettingsError."""
    host, _, port = text.rpartition(":")
    if not text or (text.startswith("/") and option == "--http-addr"):
        return text
    if not host or whole_number(port, 1, PORT_MAX) is None:
        what = "neither HOST:PORT nor a path" if option == "--http-addr" else "not HOST:PORT"
        raise SettingsError(f"{option} {text}: it is {what}")
    return text


def docker_bridge(parsed: argparse.Namespace, env: Mapping[str, str]) -> str:
    """Return the name of Docker's own bridge. Raises: SettingsError."""
    name: str = parsed.docker_bridge or env.get("DOCKER_BRIDGE") or DOCKER_BRIDGE
    if not re.fullmatch(r'[^\s"*/:\\]{1,15}', name):
        raise SettingsError(f"{name!r} is not a valid interface name: check DOCKER_BRIDGE or --docker-bridge")
    return name


def listen_address(text: str) -> tuple[str, int]:
    """Parse `IP[:PORT]`, or `[IP]:PORT` for IPv6. An empty address selects the default. Raises: SettingsError."""
    host, port = text, str(DNS_PORT)
    if text.startswith("["):
        host, _, rest = text[1:].partition("]")
        port = rest.removeprefix(":") or port
    elif text.count(":") == 1:
        host, _, port = text.partition(":")
    try:
        address = str(ipaddress.ip_address(host)) if host else ""
    except ValueError as error:
        raise SettingsError(f"--dns-listen-address {text}: {error}") from error
    return address, number("--dns-listen-address", port, 1, 65_535)


def peer_name(text: str) -> PeerName:
    """Parse a peer name: a MAC address, in which `::` may replace zeros. Raises: SettingsError."""
    head, double, tail = text.partition("::")
    front = head.split(":") if head else []
    back = tail.split(":") if tail else []
    octets = front + ["0"] * (NAME_SIZE - len(front) - len(back)) + back if double else front
    if len(octets) != NAME_SIZE or not all(re.fullmatch("[0-9a-fA-F]{1,2}", octet) for octet in octets):
        raise SettingsError(f'invalid peer name "{text}": expected a MAC address such as 7e:21:4a:70:2f:45')
    return PeerName(":".join(f"{int(octet, 16):02x}" for octet in octets))


def nickname(text: str) -> str:
    """Validate the display name of this host. Raises: SettingsError."""
    if not text.isprintable() or len(text) > NICKNAME_SIZE_MAX:
        raise SettingsError(f"--nickname {text[:NICKNAME_SIZE_MAX]!r}: up to {NICKNAME_SIZE_MAX} printable characters")
    return text


def targets(args: Sequence[str]) -> tuple[str, ...]:
    """Validate the peers and return them unchanged. Names are resolved only when they are dialled."""
    if len(args) > TARGETS_MAX:
        raise SettingsError(f"{len(args)} peers: the limit is {TARGETS_MAX}; list one, and the rest are discovered")
    for arg in args:
        try:
            parse_target(arg)
        except ValueError as error:
            raise SettingsError(str(error)) from error
    return tuple(args)


def seed_mode(text: str) -> SeedMode:
    """Read `seed=A,B`, `consensus[=N]`, `observer` or `weave-net=FIRST-LAST,…`. Raises: SettingsError."""
    mode, equals, value = text.partition("=")
    problem = ""
    if mode == "seed":
        names = tuple(peer_name(name) for name in value.split(",") if name)
        if names:
            return SeedMode("seed", names)
        problem = "seed mode requires peer name list"
    elif mode == "consensus":
        if not equals:
            return SeedMode("consensus")
        if count := whole_number(value, 1, 4095):
            return SeedMode("consensus", (), count)
        problem = f"bad consensus parameter: {value}"
    elif mode == "observer":
        if not equals:
            return SeedMode("observer")
        problem = "observer mode takes no parameter"
    elif mode == WEAVE_NET:
        try:
            return SeedMode("seed", (WEAVE_NET,), 0, tuple(_address_range(part) for part in value.split(",") if part))
        except ValueError:
            problem = f"{WEAVE_NET} takes ranges such as 10.32.0.0-10.39.255.255, as 'weave import' writes them"
    else:
        problem = f"unknown mode: {mode}"
    raise SettingsError(f"Unable to parse --ipalloc-init: {problem}")


def _address_range(text: str) -> tuple[int, int]:
    """Read `FIRST-LAST` as a half-open range. Raises: ValueError."""
    first, last = map(address_of, text.split("-"))
    if last < first:
        raise ValueError(text)
    return first, last + 1


def container_subnets(option: str, text: str) -> tuple[Subnet, ...]:
    """Read subnets that have room for containers. Raises: SettingsError."""
    try:
        subnets = subnets_of(text)
    except ValueError as error:
        raise SettingsError(f"{option}: {error}") from error
    for subnet in subnets:
        longest = RANGE_PREFIX_MAX[subnet.family]
        if subnet.prefix > longest:
            raise SettingsError(f"{option}: {subnet} has no room for containers; /{longest} is the smallest")
    return subnets


def network_range(text: str) -> str:
    """Read the range of named networks. Raises: SettingsError."""
    subnets = container_subnets("--network-range", text)
    if len(subnets) != 1 or subnets[0].family != IPV4:
        raise SettingsError(f"--network-range: {text} is not one IPv4 CIDR, such as {NETWORK_RANGE}")
    if subnets[0].prefix > NETWORK_PREFIX:
        raise SettingsError(f"--network-range: {text} has no room for a network; /{NETWORK_PREFIX} is the smallest")
    if any(map(ipaddress.ip_network(str(subnets[0])).overlaps, map(ipaddress.ip_network, NOT_UNICAST))):
        raise SettingsError(f"--network-range: {text} has reserved addresses; choose a private range")
    return str(subnets[0])


def trusted_subnets(text: str) -> tuple[str, ...]:
    """Read `CIDR[,CIDR]`; host bits are ignored. Raises: SettingsError with the message of Weave Net."""
    subnets = []
    for item in text.split(",") if text else ():
        try:
            if "/" not in item:
                raise ValueError("no prefix length")
            subnets.append(str(ipaddress.ip_network(item, strict=False)))
        except ValueError as error:
            raise SettingsError(f"Unable to parse trusted subnets: invalid CIDR address: {item}") from error
    return tuple(dict.fromkeys(subnets))


def dns_domain(text: str) -> str:
    """Parse a domain, with or without a trailing dot. Raises: SettingsError."""
    domain = text.lower().rstrip(".") + "."
    problem = problem_of(domain) or (len(domain) > DOMAIN_SIZE_MAX and f"more than {DOMAIN_SIZE_MAX} characters")
    if problem:
        raise SettingsError(f"--dns-domain {text}: {problem}")
    return domain


def bridge_name(name: str) -> str:
    """Check the name of the bridge against the rules of the kernel. Raises: SettingsError."""
    is_valid = 0 < len(name.encode()) <= INTERFACE_SIZE_MAX and name not in (".", "..")
    if not is_valid or any(char.isspace() or char in "/:" for char in name):
        raise SettingsError(f"--weave-bridge {name!r}: up to {INTERFACE_SIZE_MAX} bytes without '/', ':' or spaces")
    return name
