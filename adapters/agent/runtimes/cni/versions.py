"""Formats CNI results and errors for each version of the specification.

The versions differ mainly in how they list addresses: under `ip4` and `ip6` up to 0.2.0, in the `ips` list since 0.3.0,
and without the `version` field since 1.0.0. Source: SPEC.md of each release of containernetworking/cni.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

SUPPORTED = ("0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0")
"""Versions of the specification, ascending."""
OLDEST, NEWEST = SUPPORTED[0], SUPPORTED[-1]
FIRST_WITH = {"CHECK": "0.4.0", "STATUS": "1.1.0", "GC": "1.1.0"}
"""The version that introduced each command. The other commands exist in all versions."""
WITHOUT_LISTS, WITH_FAMILY = SUPPORTED[:2], SUPPORTED[2:5]


@dataclass(frozen=True, slots=True)
class Interface:
    """An interface that ADD has created."""

    name: str
    mac: str = ""
    mtu: int = 0
    sandbox: str = ""
    """Path of the network namespace; empty for the host's."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of ADD, independent of the version."""

    interfaces: tuple[Interface, ...]
    """The container's interface comes last."""
    addresses: tuple[tuple[str, str], ...]
    """CIDR and gateway of each address of the last interface; the gateway may be empty."""
    routes: tuple[tuple[str, str], ...]
    """Destination and gateway."""
    dns: Mapping[str, Any] = field(default_factory=dict)  # as it was given
    """The DNS settings, copied from the configuration."""


def is_known(command: str, version: str) -> bool:
    """Return whether a version of the specification has a command."""
    return SUPPORTED.index(version) >= SUPPORTED.index(FIRST_WITH.get(command, OLDEST))


def result_text(result: Result, version: str, previous: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Format the result of ADD for a version, merged with the result of the previous plugin in the chain."""
    if version in WITHOUT_LISTS:
        return {"cniVersion": version, **dict(_by_family(result)), "dns": dict(result.dns)}
    previous = previous or {}
    interfaces = [*_items(previous, "interfaces"), *(_interface(item, version) for item in result.interfaces)]
    addresses = [_address(*pair, len(interfaces) - 1, version) for pair in result.addresses]
    return {
        "cniVersion": version,
        "interfaces": interfaces,
        "ips": [*_items(previous, "ips"), *addresses],
        "routes": [*_items(previous, "routes"), *(_route(*pair) for pair in result.routes)],
        "dns": dict(result.dns) or dict(previous.get("dns") or {}),
    }


def error_text(code: int, text: str, version: str) -> dict[str, Any]:
    """Return a CNI error object."""
    return {"cniVersion": version, "code": code, "msg": f"weave: {text}"}


def _items(previous: Mapping[str, Any], name: str) -> Sequence[Any]:
    items = previous.get(name)
    return items if isinstance(items, list) else ()


def _interface(item: Interface, version: str) -> dict[str, Any]:
    entry: dict[str, Any] = {"name": item.name}
    if item.mac:
        entry["mac"] = item.mac
    if item.mtu and version == NEWEST:
        entry["mtu"] = item.mtu
    if item.sandbox:
        entry["sandbox"] = item.sandbox
    return entry


def _address(cidr: str, gateway: str, interface: int, version: str) -> dict[str, Any]:
    entry: dict[str, Any] = {"address": cidr, "interface": interface}
    if version in WITH_FAMILY:
        entry["version"] = "6" if ":" in cidr else "4"
    if gateway:
        entry["gateway"] = gateway
    return entry


def _route(destination: str, gateway: str) -> dict[str, str]:
    return {"dst": destination, "gw": gateway} if gateway else {"dst": destination}


def _by_family(result: Result) -> Sequence[tuple[str, dict[str, Any]]]:
    """Return the first address of each family, with its routes."""
    by_family = dict[str, dict[str, Any]]()
    for cidr, gateway in result.addresses:
        is_ipv6 = ":" in cidr
        routes = [_route(to, through) for to, through in result.routes if (":" in to) == is_ipv6]
        entry = {"ip": cidr, **({"gateway": gateway} if gateway else {}), "routes": routes}
        by_family.setdefault("ip6" if is_ipv6 else "ip4", entry)
    return tuple(by_family.items())
