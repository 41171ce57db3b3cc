"""Parses a CNI network configuration into the settings of one interface, with Weave Net's keys and defaults.

Static addresses can be requested in several places. In order of precedence, they are `runtimeConfig` (the capabilities
`ips` and `mac`), `args` in the configuration, CNI_ARGS, and `ipam`.

Source: CONVENTIONS.md of containernetworking/cni; Weave Net's plugin/net/cni.go and plugin/ipam/cni.go.
"""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from adapters.agent.runtimes.cni.request import BAD_CONFIGURATION, UNSUPPORTED, Call, CniError
from adapters.shared.docker.container import parse_container
from adapters.shared.docker.describer import named
from core.attach.interface_settings import NUMBER_MAX
from core.containers.names import dns_names
from core.types import Subnet, address_of, cidr_of, subnet_of

OWN_IPAM_TYPES = ("", "weave-ipam")
"""The values of `ipam.type` that select the agent's IPAM."""
BURST_MS, BURST_MIN, BURST_UNKNOWN = 50, 8 * 64 * 1024, (1 << 31) - 1
"""The default burst is `BURST_MS` of traffic at the configured rate. Every burst is at least 64 KiB, because a packet
larger than the burst would never pass.
"""
DNS = {"servers": "nameservers", "searches": "search", "options": "options"}
"""Maps the keys of the `dns` capability to those of a CNI result."""
DEFAULT_ROUTES = {False: "0.0.0.0/0", True: "::/0"}
"""Keyed by whether the route is IPv6."""
ROUTE_FIELDS = ("dst", "gw")
"""The fields of a route that are applied. CNI 1.1.0 has more, such as `table` and `priority`."""
Json = Mapping[str, Any]  # unvalidated user input


@dataclass(frozen=True, slots=True)
class RequestedInterface:
    """The requested settings of a container's interface."""

    addresses: tuple[str, ...]
    """In the syntax of `weave attach`; empty for one address in each default subnet."""
    gateway: str
    """The configured gateway address; empty if there is none."""
    routes: tuple[tuple[str, str], ...] | None
    """Destination and gateway, which may be empty; None for a default route."""
    mac: str
    """MAC address; empty for any."""
    mtu: int
    """In bytes; 0 for the network's MTU."""
    limits: tuple[int, ...]
    """The container's ingress rate and burst, then its egress rate and burst, in bits; empty for no limits."""
    dns: Json
    """The DNS settings to return in the result."""
    names: tuple[str, ...] = ()
    """The DNS names to register for the container."""
    is_runtime_owned: bool = False
    """The runtime and its other plugins may change the interface afterwards."""


def wanted(call: Call, bridge: str, subnets: Sequence[Subnet]) -> RequestedInterface:
    """Parse the settings of an ADD request.

    `bridge` is the name of the network's bridge, and `subnets` are its default subnets. Raises: CniError.
    """
    config = call.config
    if config.get("isGateway"):
        raise CniError(UNSUPPORTED, "isGateway is not supported: the host acts as a gateway without it; remove the key")
    if config.get("ipMasq"):
        raise CniError(UNSUPPORTED, "ipMasq is not supported: see the masquerade option of 'weave expose'")
    if config.get("bridge", bridge) not in ("", bridge):
        raise CniError(BAD_CONFIGURATION, f"bridge is {config['bridge']!r}, but the agent uses {bridge}")
    ipam, runtime = part(config, "ipam"), part(config, "runtimeConfig")
    kind = str(ipam.get("type") or "")
    if kind not in OWN_IPAM_TYPES:
        raise CniError(
            UNSUPPORTED, f"ipam.type {kind!r} is not supported: omit it, because weave allocates the addresses"
        )
    try:
        subnet = str(subnet_of(str(ipam["subnet"]))) if ipam.get("subnet") else ""
        candidates = (subnet_of(subnet),) if subnet else subnets
        addresses = tuple(_with_prefix(text, candidates) for text in _addresses(call, runtime, ipam))
        gateway = str(ipam.get("gateway") or "")
        routes = None if ipam.get("routes") is None else tuple(_routes(ipam["routes"]))
        if gateway:
            address_of(gateway)
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise CniError(BAD_CONFIGURATION, f"ipam: {error}") from error
    mac = runtime.get("mac") or _arguments(config).get("mac") or call.arguments.get("MAC") or ""
    mtu = config.get("mtu") or 0
    if not isinstance(mtu, int) or isinstance(mtu, bool) or not 0 <= mtu <= NUMBER_MAX:
        raise CniError(BAD_CONFIGURATION, f"invalid mtu {mtu!r}: expected a number of bytes")
    return RequestedInterface(
        addresses=addresses or ((f"net:{subnet}",) if subnet else ()),
        gateway=gateway,
        routes=routes,
        mac=str(mac).lower(),
        mtu=mtu,
        limits=_limits(part(runtime, "bandwidth")),
        dns=_dns_settings(part(runtime, "dns")) or part(config, "dns"),
        is_runtime_owned=True,
    )


def ignored_route_fields(call: Call) -> list[str]:
    """Return the fields of the configured routes that have no effect. `wanted` must have accepted the request."""
    routes = part(call.config, "ipam").get("routes") or ()
    return sorted({field for route in routes for field in route if field not in ROUTE_FIELDS})


def podman_names(call: Call, domain: str) -> tuple[str, ...]:
    """Return the DNS names of a Podman container; none for a pod, which its cluster names.

    Podman passes its container's name as that of a pod without a namespace.
    """
    name = call.arguments.get("K8S_POD_NAME")
    if not name or call.arguments.get("K8S_POD_NAMESPACE"):
        return ()
    return dns_names(named(parse_container({"Id": call.container, "Name": name}), domain), domain)


def has_static_addresses(call: Call) -> bool:
    """Return whether a request specifies static addresses; False if it is malformed."""
    try:
        return any(_addresses(call, part(call.config, "runtimeConfig"), part(call.config, "ipam")))
    except CniError, ValueError, TypeError, KeyError, AttributeError:
        return False


def part(config: Json, name: str) -> Json:
    """Return an object in the configuration; an empty one if it is missing. Raises: CniError."""
    value = config.get(name)
    if value is not None and not isinstance(value, dict):
        raise CniError(BAD_CONFIGURATION, f"{name} must be a JSON object")
    return value or {}


def _arguments(config: Json) -> Json:
    return part(part(config, "args"), "cni")


def _limits(bandwidth: Json) -> tuple[int, ...]:
    """Return the limits of the capability `bandwidth`. Raises: CniError."""
    limits = list[int]()
    for direction in ("ingress", "egress"):
        rate, burst = (bandwidth.get(f"{direction}{what}") or 0 for what in ("Rate", "Burst"))
        if not all(
            isinstance(number, int) and not isinstance(number, bool) and number >= 0 for number in (rate, burst)
        ):
            raise CniError(
                BAD_CONFIGURATION, f"bandwidth: {direction}Rate and {direction}Burst must be numbers of bits"
            )
        if rate > NUMBER_MAX:
            raise CniError(BAD_CONFIGURATION, f"bandwidth: {direction}Rate exceeds {NUMBER_MAX} bits per second")
        if not 0 < burst < BURST_UNKNOWN:
            # Kubernetes has no burst setting, so its runtimes pass the largest signed or unsigned 32-bit value.
            burst = rate * BURST_MS // 1000
        limits += (rate, max(burst, BURST_MIN)) if rate else (0, 0)
    return tuple(limits) if any(limits) else ()


def _dns_settings(capability: Json) -> Json:
    return {key: capability[name] for name, key in DNS.items() if capability.get(name)}


def _addresses(call: Call, runtime: Json, ipam: Json) -> Iterator[str]:
    from_cni_args = call.arguments.get("IP", "")
    requested = runtime.get("ips") or _arguments(call.config).get("ips") or from_cni_args.split(",") or ()
    for item in requested if any(requested) else ipam.get("ips") or ():
        yield str(item["address"] if isinstance(item, dict) else item)


def _with_prefix(text: str, subnets: Sequence[Subnet]) -> str:
    """Return an address as a CIDR. A missing prefix length is that of the containing subnet. Raises: ValueError."""
    if "/" in text:
        return str(cidr_of(text))
    address = address_of(text)
    for subnet in subnets:
        if address in subnet:
            return f"{ipaddress.ip_address(text)}/{subnet.prefix}"
    raise ValueError(f"{text} is not in any subnet of the network; specify it with a prefix length")


def _routes(routes: Sequence[Json]) -> Iterator[tuple[str, str]]:
    for route in routes:
        gateway = str(route.get("gw") or "")
        if gateway:
            address_of(gateway)
        yield str(subnet_of(str(route["dst"]))), gateway
