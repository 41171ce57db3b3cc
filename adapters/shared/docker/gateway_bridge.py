"""Decides what the Docker daemon's defaults for bridge networks demand of its gateway bridge, `docker_gwbridge`.

Containers on our networks publish their ports through that bridge. Docker applies `default-network-opts` only to
networks that are created through its API, and not when it creates the gateway bridge on first use. The CLI imports this
module, and it performs no I/O. Source: moby, daemon/network.go and libnetwork/default_gateway_linux.go.
"""

from collections.abc import Mapping, Sequence

from adapters.shared.docker.container import Json
from adapters.shared.docker.networks import FALSE, TRUE
from core.defaults import GATEWAY_NETWORK

HOST_BINDING = "com.docker.network.bridge.host_binding_ipv4"
"""The host's address for published ports that name none."""
MTU = "com.docker.network.driver.mtu"
IPV4, IPV6 = "com.docker.network.enable_ipv4", "com.docker.network.enable_ipv6"
MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
DEVICE = "com.docker.network.bridge.name"
ICC = "com.docker.network.bridge.enable_icc"
BUILT_IN = {
    HOST_BINDING: "0.0.0.0",
    MTU: "1500",
    IPV4: "true",
    IPV6: "false",
    MASQUERADE: "true",
    "com.docker.network.bridge.gateway_mode_ipv4": "nat",
    "com.docker.network.bridge.gateway_mode_ipv6": "nat",
    "com.docker.network.bridge.inhibit_ipv4": "false",
    "com.docker.network.container_iface_prefix": "eth",
}
"""The values that options have if nobody sets them. A default that repeats one changes nothing."""
EFFECTS = {
    HOST_BINDING: "published ports on weavenet's networks are open to other machines",
    MTU: "containers on weavenet's networks use an MTU of 1500 for external traffic",
    IPV6: "containers on weavenet's networks reach no IPv6 site, and do not see the addresses of IPv6 clients",
    MASQUERADE: "external traffic from weavenet's networks is masqueraded",
}
FIXED = {DEVICE: GATEWAY_NETWORK, ICC: "false"}
"""The options that no default may change. All projects share the bridge, so only `enable_icc=false` isolates them."""
CREATE = ("network", "create", *(f"--opt={key}={value}" for key, value in FIXED.items()), GATEWAY_NETWORK)
"""The arguments of `docker` that create the bridge. The daemon adds its defaults."""
REPAIR = (
    f"stop the containers that 'docker network inspect {GATEWAY_NETWORK}' lists (in a swarm, leave it first), run "
    f"'docker network rm {GATEWAY_NETWORK} && docker {' '.join(CREATE)}', and start them again"
)


def lost_defaults(defaults: Mapping[str, str], options: Mapping[str, str]) -> dict[str, str]:
    """Return the daemon's defaults that a gateway bridge with these options lacks. A missing bridge has no options.

    An option that the bridge sets to another value is the operator's choice, except that Docker itself always turns
    masquerading on.
    """
    chosen = [key for key, value in options.items() if (key, value) != (MASQUERADE, "true")]
    return {
        key: value
        for key, value in defaults.items()
        if key not in FIXED and key not in chosen and not _is_built_in(key, value)
    }


def loss_text(key: str, value: str) -> str:
    """Return what follows from a default that the bridge lacks."""
    effect = EFFECTS.get(key, "external traffic on weavenet's networks differs from that on Docker's")
    return f"{effect}: {GATEWAY_NETWORK} lacks the daemon's default {key}={value}"


def options_of(network: Json) -> dict[str, str]:
    """Return the options of a network that Docker has inspected. It may report two of them only as fields."""
    options = dict(network.get("Options") or {})
    if network.get("EnableIPv6"):
        options[IPV6] = "true"
    if network.get("EnableIPv4") is False and not network.get("ConfigOnly"):
        options[IPV4] = "false"
    return options


def device_of(bridge: Json) -> str:
    """Return the name of the bridge's device, or the one that Docker will give it if `bridge` is empty."""
    return (options_of(bridge).get(DEVICE) or f"br-{str(bridge.get('Id'))[:12]}") if bridge else GATEWAY_NETWORK


def holder_of(bridge: Json, mac: str, addresses: Sequence[str]) -> str:
    """Return the ID of the container to which Docker has assigned all of these addresses; empty if there is none."""
    for container, member in (bridge.get("Containers") or {}).items():
        assigned = [str(member.get(key)).partition("/")[0] for key in ("MacAddress", "IPv4Address", "IPv6Address")]
        if all(address in assigned for address in (mac, *addresses)):
            return str(container)
    return ""


def is_replaceable(bridge: Json, *, is_in_swarm: bool) -> bool:
    """Return whether we may create or replace the bridge, which is empty if it is missing. A swarm owns its bridge."""
    return not is_in_swarm and not bridge.get("Containers")


def creation_request(defaults: Mapping[str, str], replaced: Json) -> Json:
    """Return the API request that creates the bridge. It keeps what the operator has set on the `replaced` one."""
    options = options_of(replaced)
    lost = lost_defaults(defaults, options)
    request = {
        "Name": GATEWAY_NETWORK,
        "Driver": "bridge",
        "CheckDuplicate": True,
        "Options": {key: value for key, value in options.items() if key not in lost} | FIXED,
        "Labels": replaced.get("Labels") or {},
    }
    subnets = (replaced.get("IPAM") or {}).get("Config")
    return {**request, "IPAM": replaced["IPAM"]} if subnets else request


def bridge_settings(args: Sequence[str], config: Json) -> tuple[dict[str, str], bool]:
    """Return a daemon's default options for bridges, and whether it uses its userland proxy. Its API shows neither."""
    by_driver = config.get("default-network-opts")
    options = by_driver.get("bridge") if isinstance(by_driver, dict) else None
    defaults = {key: str(value) for key, value in options.items()} if isinstance(options, dict) else {}
    has_userland_proxy = config.get("userland-proxy") is not False
    for arg, following in zip(args, (*args[1:], ""), strict=False):
        flag, equals, value = arg.partition("=")
        if flag == "--userland-proxy":
            has_userland_proxy = not equals or value in TRUE
        elif flag == "--default-network-opt" and (value or following).startswith("bridge="):
            key, _, default = (value or following).removeprefix("bridge=").partition("=")
            defaults[key] = default
    return defaults, has_userland_proxy


def _is_built_in(key: str, value: str) -> bool:
    usual = BUILT_IN.get(key, "")
    return value in {"true": TRUE, "false": FALSE}.get(usual, (usual, ""))
