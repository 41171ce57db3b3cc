"""The checks of `weave doctor` that concern the plugin's networks: their address range, and Docker's gateway bridge.

What would affect only networks that this host does not use is information.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from adapters.shared.docker import gateway_bridge
from adapters.shared.docker.client import DockerError, checked
from adapters.shared.docker.container import Json
from adapters.shared.docker.networks import NAMED_DRIVER
from adapters.shared.docker.tls import TRUE, read_daemon_config, running_daemon
from adapters.shared.http_client import exchange
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.problems import TIMEOUT_S
from core.defaults import GATEWAY_NETWORK
from core.health.diagnostic import INFO, WARNING, Finding

CHECK = "Docker networks"
RANGE_ADVICE = "give all hosts a range that none of them uses, with 'weave set --network-range'"
ALLOW_HAIRPIN = (
    f"iptables -I DOCKER-USER -i {GATEWAY_NETWORK} -o {GATEWAY_NETWORK} -m conntrack --ctstate DNAT -j ACCEPT"
)


def network_findings(plugin: PluginOptions | None, range_overlap: str) -> Iterator[Finding]:
    """Yield the findings. `range_overlap` describes a route inside `--network-range`, if there is one."""
    networks: Sequence[Json] = ()
    try:
        # Another check reports that root is needed.
        if plugin is not None and plugin.docker and os.geteuid() == 0 and (daemon := running_daemon()) is not None:
            networks = json.loads(
                checked("/networks", exchange(plugin.docker, "GET", "/networks", timeout_s=TIMEOUT_S))
            )
            defaults, has_userland_proxy = bridge_settings(*read_daemon_config(Path(f"/proc/{daemon.pid}")))
            yield from gateway_findings(networks, defaults, has_userland_proxy=has_userland_proxy)
    except (OSError, DockerError, ValueError) as error:
        yield Finding(WARNING, CHECK, f"cannot read Docker's networks or its configuration: {error}")
    if range_overlap:
        yield Finding(WARNING if _uses_named_driver(networks) else INFO, "address range", range_overlap, RANGE_ADVICE)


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


def gateway_findings(
    networks: Sequence[Json], defaults: Mapping[str, str], *, has_userland_proxy: bool
) -> Iterator[Finding]:
    """Yield how the gateway bridge differs from the daemon's other bridges."""
    bridge = next((network for network in networks if network.get("Name") == GATEWAY_NETWORK), None)
    is_used = bridge is not None or _uses_named_driver(networks)
    create = f"before the first such container starts, run 'docker {' '.join(gateway_bridge.CREATE)}'"
    effects = {
        gateway_bridge.HOST_BINDING: "published ports on weavenet's networks are open to other machines",
        gateway_bridge.MTU: "containers on weavenet's networks use an MTU of 1500 for external traffic",
    }
    for key, value in gateway_bridge.lost_defaults(defaults, (bridge or {}).get("Options") or {}).items():
        text = f"{effects[key]}: Docker creates {GATEWAY_NETWORK} without the daemon's default {key}={value}"
        yield Finding(WARNING if is_used else INFO, CHECK, text, create if bridge is None else gateway_bridge.REPAIR)
    if is_used and not has_userland_proxy:
        text = (
            "with 'userland-proxy: false', containers on weavenet's networks cannot reach this host's published ports"
        )
        yield Finding(INFO, CHECK, text, f"if they must, run this at each boot: {ALLOW_HAIRPIN}")


def _uses_named_driver(networks: Sequence[Json]) -> bool:
    return any(network.get("Driver") == NAMED_DRIVER for network in networks)
