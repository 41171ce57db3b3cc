"""Parses netavark requests: a network to create, or a container to connect to one.

A network has the format of `podman network inspect`. Its options (`podman network create -o`) apply to each container,
unless the container overrides them (`podman run --network weave:mtu=1300`).

Addresses are allocated by weavenet, never by Podman, whose IPAM is local to one host. Podman fills in the first address
of each subnet as its gateway by default, so gateways in requests are meaningless. Source: plugin-API.md and
src/network/types.rs of netavark.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from adapters.agent.runtimes.cni.configuration import DEFAULT_ROUTES, RequestedInterface, part
from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, CniError
from adapters.shared.docker.container import parse_container
from adapters.shared.docker.describer import named
from core.attach.interface_settings import NUMBER_MAX
from core.config import Config
from core.containers.names import dns_names
from core.ipam.address_range import unusable_subnet_reason
from core.ordered_set import OrderedSet
from core.types import Subnet, address_of, address_text, is_v4, subnet_of

MTU, NO_DEFAULT_ROUTE, DNS, RUNTIME = "mtu", "no_default_route", "dns", "weaveRuntimeDir"
OPTIONS = (MTU, NO_DEFAULT_ROUTE, DNS, RUNTIME)
"""The first two have the same names as in Podman's own drivers."""
BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}
COMPOSE = "com.docker.compose.network"
"""Label of networks that Compose creates."""
NO_IPAM = {"driver": "none"}
"""Disables Podman's own IPAM."""
Json = Mapping[str, Any]  # whatever Podman wrote; each part is checked where it is read


def created(network: Json, config: Config) -> dict[str, Any]:
    """Return the network definition for Podman to store. Raises: CniError for anything that weavenet does not
    support."""
    options = dict(_options(network))
    if not network.get("dns_enabled") and COMPOSE not in part(network, "labels"):
        # Save this as an option, because Podman clears `dns_enabled` on a network without its own IPAM. Compose
        # networks are exempt: Podman's Docker API disables DNS for every driver but one.
        options.setdefault(DNS, "false")
    if network.get("network_interface"):
        raise _config_error("--interface-name is not supported: all networks of this driver share one bridge")
    if part(network, "ipam_options").get("driver"):
        raise _config_error("--ipam-driver is not supported: omit it, because weave allocates the addresses")
    for item in objects(network, "subnets"):
        if item.get("gateway"):
            raise _config_error("--gateway is not supported: each host is the gateway of its own containers")
        if item.get("lease_range"):
            raise _config_error("--ip-range is not supported: use a smaller --subnet")
    subnets = _subnets(network)
    for subnet in subnets:
        why = (
            "IP address allocation is disabled: no --ipalloc-range"
            if config.universe is None
            else unusable_subnet_reason(config.universe, subnet)
        )
        if why:
            raise _config_error(f"--subnet {subnet}: {why}")
    has_ipv6 = any(not is_v4(subnet.lo) for subnet in subnets or config.subnets)
    if network.get("ipv6_enabled") and not has_ipv6:
        raise _config_error("--ipv6 requires an IPv6 --subnet, or an IPv6 range from 'weave set --ipalloc-range'")
    # Report invalid routes and options now, rather than when the first container starts.
    _routes(network, options, subnets)
    _mtu(options)
    return {**network, "options": options, "ipam_options": NO_IPAM, "ipv6_enabled": has_ipv6}


def wanted(request: Json, config: Config) -> RequestedInterface:
    """Parse the settings of a container's interface. Raises: CniError."""
    network, container_options = part(request, "network"), part(request, "network_options")
    options = {**_options(network), **_options(container_options)}
    subnets = _subnets(network)
    return RequestedInterface(
        addresses=_addresses(container_options, subnets, config.subnets),
        gateway="",
        routes=_routes(network, options, subnets or config.subnets),
        mac=str(container_options.get("static_mac") or "").lower(),
        mtu=_mtu(options),
        limits=(),
        dns={},
        names=_names(request, config.domain) if uses_dns(request) else (),
    )


def uses_dns(request: Json) -> bool:
    """Return whether a container gets DNS names and uses weavenet's DNS server. Raises: CniError."""
    return _is_true(
        {**_options(part(request, "network")), **_options(part(request, "network_options"))}, DNS, usual=True
    )


def _config_error(text: str) -> CniError:
    return CniError(BAD_CONFIGURATION, text)


def _options(parent: Json) -> Json:
    options = part(parent, "options")
    for name in options:
        if name not in OPTIONS:
            raise _config_error(f"unknown option {name!r}; valid options are {', '.join(OPTIONS)}")
    return options


def _is_true(options: Json, name: str, *, usual: bool) -> bool:
    text = str(options.get(name, usual)).lower()
    if text not in BOOLEANS:
        raise _config_error(f"the option {name} must be true or false, not {text!r}")
    return BOOLEANS[text]


def _mtu(options: Json) -> int:
    text = str(options.get(MTU) or 0)
    if not re.fullmatch("[0-9]{1,12}", text) or int(text) > NUMBER_MAX:
        raise _config_error(f"the option {MTU} must be a number of bytes, not {text!r}")
    return int(text)


def objects(parent: Json, name: str) -> Sequence[Json]:
    """Return a list of JSON objects; an empty one if it is missing. Raises: CniError."""
    items = _list(parent, name)
    if not all(isinstance(item, dict) for item in items):
        raise _config_error(f"{name} must be a list of JSON objects")
    return items


def _list(parent: Json, name: str) -> list[Any]:
    value = parent.get(name) or []
    if not isinstance(value, list):
        raise _config_error(f"{name} must be a list")
    return value


def _subnets(network: Json) -> tuple[Subnet, ...]:
    try:
        return tuple(subnet_of(str(item.get("subnet"))) for item in objects(network, "subnets"))
    except ValueError as error:
        raise _config_error(f"--subnet: {error}") from error


def _addresses(
    container_options: Json, subnets: Sequence[Subnet], default_subnets: Sequence[Subnet]
) -> tuple[str, ...]:
    """Return a container's static addresses, and a request for one address in each subnet where it has none."""
    candidates, static = subnets or default_subnets, OrderedSet[str]()
    remaining = dict.fromkeys(candidates)
    for text in _list(container_options, "static_ips"):
        try:
            address = address_of(str(text))
        except ValueError as error:
            raise _config_error(f"--ip: {error}") from error
        subnet = next((candidate for candidate in candidates if address in candidate), None)
        if subnet is None:
            raise _config_error(
                f"--ip {text} is not in any subnet of the network; its subnets are: "
                f"{', '.join(map(str, candidates)) or 'none'}"
            )
        remaining.pop(subnet, None)
        static.add(f"{address_text(address)}/{subnet.prefix}")
    if not subnets and not static:
        return ()
    return (*static, *(f"net:{subnet}" for subnet in remaining))


def _routes(network: Json, options: Json, subnets: Sequence[Subnet]) -> tuple[tuple[str, str], ...]:
    """Return the destination and gateway of each route. An empty gateway means the host."""
    routes = list[tuple[str, str]]()
    if not network.get("internal") and not _is_true(options, NO_DEFAULT_ROUTE, usual=False):
        routes += [(DEFAULT_ROUTES[is_ipv6], "") for is_ipv6 in sorted({not is_v4(subnet.lo) for subnet in subnets})]
    for item in objects(network, "routes"):
        if item.get("metric") or not item.get("gateway"):
            raise _config_error("--route takes only a destination and a gateway")
        try:
            routes.append(
                (str(subnet_of(str(item.get("destination")))), address_text(address_of(str(item["gateway"]))))
            )
        except ValueError as error:
            raise _config_error(f"--route: {error}") from error
    return tuple(routes)


def _names(request: Json, domain: str) -> tuple[str, ...]:
    """Return the DNS names of a container. Podman passes its hostname and its Compose service as aliases."""
    container = parse_container({"Id": request.get("container_id"), "Name": request.get("container_name")})
    aliases = tuple(map(str, _list(part(request, "network_options"), "aliases")))
    return dns_names(named(container, domain), domain, aliases=aliases)
