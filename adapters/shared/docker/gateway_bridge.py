"""Decides what the Docker daemon's defaults for bridge networks demand of its gateway bridge, `docker_gwbridge`.

Containers on our networks publish their ports through that bridge. Docker applies `default-network-opts` only to
networks that are created through its API, and not when it creates the gateway bridge on first use. The CLI imports this
module, and it performs no I/O. Source: moby, daemon/network.go and libnetwork/default_gateway_linux.go.
"""

from __future__ import annotations

from collections.abc import Mapping

from core.defaults import GATEWAY_NETWORK

HOST_BINDING = "com.docker.network.bridge.host_binding_ipv4"
"""The host's address for published ports that name none."""
MTU = "com.docker.network.driver.mtu"
BUILT_IN = {HOST_BINDING: "0.0.0.0", MTU: "1500"}
CREATE = (
    "network",
    "create",
    f"--opt=com.docker.network.bridge.name={GATEWAY_NETWORK}",
    "--opt=com.docker.network.bridge.enable_icc=false",
    "--opt=com.docker.network.bridge.enable_ip_masquerade=true",
    GATEWAY_NETWORK,
)
"""The arguments of `docker` that create the bridge with Docker's own options, to which the daemon adds its defaults.
All projects share it, so only `enable_icc=false` isolates them there."""
REPAIR = (
    f"stop the containers that 'docker network inspect {GATEWAY_NETWORK}' lists (in a swarm, leave it first), run "
    f"'docker network rm {GATEWAY_NETWORK} && docker {' '.join(CREATE)}', and start them again"
)


def lost_defaults(defaults: Mapping[str, str], options: Mapping[str, str]) -> dict[str, str]:
    """Return the daemon's defaults that a gateway bridge with these options lacks. A missing bridge has no options.

    An option that the bridge sets to another value is the operator's choice.
    """
    return {
        key: defaults[key]
        for key, usual in BUILT_IN.items()
        if defaults.get(key, usual) != usual and key not in options
    }
