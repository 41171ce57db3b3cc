"""The checks of `weave doctor` that concern the plugin's networks: their address range, and Docker's gateway bridge.

What would affect only networks that this host does not use is information.
"""

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.api_version import exchange_with_docker
from adapters.shared.docker.client import DockerError, checked
from adapters.shared.docker.container import Json
from adapters.shared.docker.networks import NAMED_DRIVER
from adapters.shared.docker.slow_requests import announced
from adapters.shared.docker.tls import read_daemon_config, running_daemon
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.problems import TIMEOUT_S
from core.defaults import GATEWAY_NETWORK
from core.health.diagnostic import INFO, WARNING, Finding
from core.health.problems import Problem

CHECK = "Docker networks"
ALLOW_HAIRPIN = (
    f"iptables -I DOCKER-USER -i {GATEWAY_NETWORK} -o {GATEWAY_NETWORK} -m conntrack --ctstate DNAT -j ACCEPT"
)


def network_findings(plugin: PluginOptions | None, range_overlap: Finding | None) -> Iterator[Finding]:
    """Yield the findings. `range_overlap` is about a route that overlaps `--network-range`, if there is one."""
    networks: Sequence[Json] = ()
    try:
        # Another check reports that root is needed.
        if plugin is not None and plugin.docker and os.geteuid() == 0 and (daemon := running_daemon()) is not None:
            with announced(plugin.docker, "GET", TIMEOUT_S):
                response = exchange_with_docker(plugin.docker, "GET", "/networks", timeout_s=TIMEOUT_S)
            networks = json.loads(checked("/networks", response))
            defaults, has_userland_proxy = gateway_bridge.bridge_settings(
                *read_daemon_config(Path(f"/proc/{daemon.pid}"))
            )
            yield from gateway_findings(networks, defaults, has_userland_proxy=has_userland_proxy)
    except (OSError, DockerError, ValueError) as error:
        yield Finding(WARNING, CHECK, f"cannot read Docker's networks or its configuration: {error}")
    if range_overlap:
        yield range_overlap if _uses_named_driver(networks) else replace(range_overlap, verdict=INFO)


def gateway_findings(
    networks: Sequence[Json], defaults: Mapping[str, str], *, has_userland_proxy: bool
) -> Iterator[Finding]:
    """Yield how the gateway bridge differs from the daemon's other bridges."""
    bridge = next((network for network in networks if network.get("Name") == GATEWAY_NETWORK), None)
    is_used = bridge is not None or _uses_named_driver(networks)
    # The plugin creates a missing bridge with the defaults.
    lost = gateway_bridge.lost_defaults(defaults, gateway_bridge.options_of(bridge)) if bridge else {}
    for key, value in lost.items():
        kind = Problem.DOCKER_PORTS_OPEN if key == gateway_bridge.HOST_BINDING else ""
        yield Finding(WARNING, CHECK, gateway_bridge.loss_text(key, value), gateway_bridge.REPAIR, kind=kind)
    if is_used and not has_userland_proxy:
        text = (
            "with 'userland-proxy: false', containers on weavenet's networks cannot reach this host's published ports"
        )
        yield Finding(INFO, CHECK, text, f"if they must, run this at each boot: {ALLOW_HAIRPIN}")


def _uses_named_driver(networks: Sequence[Json]) -> bool:
    return any(network.get("Driver") == NAMED_DRIVER for network in networks)
