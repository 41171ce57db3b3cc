"""Reads what Podman asks for: a network that is to be created, or a container that is to be connected to one.

Podman writes a network as `podman network inspect` shows it. The options of a network (`podman network create -o`) also
count for each container, unless that has its own (`podman run --network weave:mtu=1300`).

Addresses come from weavenet, never from Podman, which knows only those of its own host. Podman writes the first address
of each subnet as its gateway if nobody else does, so gateways mean nothing here. Source: plugin-API.md and
src/network/types.rs of netavark.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from adapters.agent.runtimes.cni.configuration import DEFAULT_ROUTES, RequestedInterface, part
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, CniError
from adapters.shared.docker.dns_names import dns_names
from core.attach.interface_settings import NUMBER_MAX
from core.config import Config
from core.ipam.universe import unusable_subnet_reason
from core.types import Subnet, address_of, address_text, is_v4, subnet_of

MTU, NO_DEFAULT_ROUTE, DNS, RUNTIME = "mtu", "no_default_route", "dns", "weaveRuntimeDir"
OPTIONS = (MTU, NO_DEFAULT_ROUTE, DNS, RUNTIME)
"""The first two have the names that Podman's own drivers give them."""
TRUTH = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
COMPOSE = "com.docker.compose.network"
"""Label of networks that Compose creates."""
NO_IPAM = {"driver": "none"}
"""With this, Podman gives no addresses itself."""
Json = Mapping[str, Any]  # whatever Podman wrote; each part is checked where it is read


def created(network: Json, config: Config) -> dict[str, Any]:
    """Return a network as Podman is to remember it. Raises: CniError for anything that weavenet cannot do."""
    options = dict(_options(network))
    if not network.get("dns_enabled") and COMPOSE not in part(network, "labels"):
        # Podman forgets this, because a network without addresses of its own cannot have its name server.
        # Docker's API says it of every driver but one.
        options.setdefault(DNS, "false")
    if network.get("network_interface"):
        raise _wrong("--interface-name is not supported: all networks of this driver share one bridge")
    if part(network, "ipam_options").get("driver"):
        raise _wrong("--ipam-driver is not supported: omit it, because weave allocates the addresses")
    for item in objects(network, "subnets"):
        if item.get("gateway"):
            raise _wrong("--gateway is not supported: each host is the gateway of its own containers")
        if item.get("lease_range"):
            raise _wrong("--ip-range is not supported: use a smaller --subnet")
    subnets = _subnets(network)
    for subnet in subnets:
        why = (
            "IP address allocation is disabled: no --ipalloc-range"
            if config.universe is None
            else unusable_subnet_reason(config.universe, subnet)
        )
        if why:
            raise _wrong(f"--subnet {subnet}: {why}")
    has_ipv6 = any(not is_v4(subnet.lo) for subnet in subnets or config.subnets)
    if network.get("ipv6_enabled") and not has_ipv6:
        raise _wrong("--ipv6 requires an IPv6 --subnet, or an IPv6 range in 'weave launch --ipalloc-range'")
    # What is wrong with routes and options must be said now, not to the first container.
    _routes(network, options, subnets)
    _mtu(options)
    return {**network, "options": options, "ipam_options": NO_IPAM, "ipv6_enabled": has_ipv6}


def wanted(given: Json, config: Config) -> RequestedInterface:
    """Return what a container is to get. Raises: CniError."""
    network, own = part(given, "network"), part(given, "network_options")
    options = {**_options(network), **_options(own)}
    subnets = _subnets(network)
    return RequestedInterface(
        addresses=_addresses(own, subnets, config.subnets),
        gateway="",
        routes=_routes(network, options, subnets or config.subnets),
        mac=str(own.get("static_mac") or "").lower(),
        mtu=_mtu(options),
        limits=(),
        dns={},
        names=_names(given, config.domain) if uses_dns(given) else (),
    )


def uses_dns(given: Json) -> bool:
    """Say whether a container is to have names, and to ask weavenet's name server. Raises: CniError."""
    return _is_true({**_options(part(given, "network")), **_options(part(given, "network_options"))}, DNS, usual=True)


def _wrong(text: str) -> CniError:
    return CniError(BAD_CONFIGURATION, text)


def _options(of: Json) -> Json:
    options = part(of, "options")
    for name in options:
        if name not in OPTIONS:
            raise _wrong(f"unknown option {name!r}; valid options are {', '.join(OPTIONS)}")
    return options


def _is_true(options: Json, name: str, *, usual: bool) -> bool:
    text = str(options.get(name, usual)).lower()
    if text not in TRUTH:
        raise _wrong(f"the option {name} must be true or false, not {text!r}")
    return TRUTH[text]


def _mtu(options: Json) -> int:
    text = str(options.get(MTU) or 0)
    if not re.fullmatch("[0-9]{1,12}", text) or int(text) > NUMBER_MAX:
        raise _wrong(f"the option {MTU} must be a number of bytes, not {text!r}")
    return int(text)


def objects(of: Json, name: str) -> Sequence[Json]:
    """Return a list of JSON objects; an empty one if it is missing. Raises: CniError."""
    found = _list(of, name)
    if not all(isinstance(item, dict) for item in found):
        raise _wrong(f"{name} must be a list of JSON objects")
    return found


def _list(of: Json, name: str) -> list[Any]:
    found = of.get(name) or []
    if not isinstance(found, list):
        raise _wrong(f"{name} must be a list")
    return found


def _subnets(network: Json) -> tuple[Subnet, ...]:
    try:
        return tuple(subnet_of(str(item.get("subnet"))) for item in objects(network, "subnets"))
    except ValueError as error:
        raise _wrong(f"--subnet: {error}") from error


def _addresses(own: Json, subnets: Sequence[Subnet], usual: Sequence[Subnet]) -> tuple[str, ...]:
    """Return the addresses that a container asks for, and one of each subnet in which it asks for none."""
    there, found = subnets or usual, dict[str, None]()
    left = dict.fromkeys(there)
    for text in _list(own, "static_ips"):
        try:
            address = address_of(str(text))
        except ValueError as error:
            raise _wrong(f"--ip: {error}") from error
        subnet = next((one for one in there if address in one), None)
        if subnet is None:
            raise _wrong(
                f"--ip {text} is not in any subnet of the network; its subnets are: "
                f"{', '.join(map(str, there)) or 'none'}"
            )
        left.pop(subnet, None)
        found[f"{address_text(address)}/{subnet.prefix}"] = None
    if not subnets and not found:
        return ()
    return (*found, *(f"net:{subnet}" for subnet in left))


def _routes(network: Json, options: Json, subnets: Sequence[Subnet]) -> tuple[tuple[str, str], ...]:
    """Return destination and gateway of each route; the host is the gateway where none is named."""
    found = list[tuple[str, str]]()
    if not network.get("internal") and not _is_true(options, NO_DEFAULT_ROUTE, usual=False):
        found += [(DEFAULT_ROUTES[is_ipv6], "") for is_ipv6 in sorted({not is_v4(subnet.lo) for subnet in subnets})]
    for item in objects(network, "routes"):
        if item.get("metric") or not item.get("gateway"):
            raise _wrong("--route takes only a destination and a gateway")
        try:
            found.append((str(subnet_of(str(item.get("destination")))), address_text(address_of(str(item["gateway"])))))
        except ValueError as error:
            raise _wrong(f"--route: {error}") from error
    return tuple(found)


def _names(given: Json, domain: str) -> tuple[str, ...]:
    """Return the DNS names of a container. Podman passes its hostname and its Compose service as aliases."""
    container = {"Id": given.get("container_id"), "Name": given.get("container_name")}
    return dns_names(container, domain, aliases=map(str, _list(part(given, "network_options"), "aliases")))
