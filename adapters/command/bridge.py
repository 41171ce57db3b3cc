"""The commands `weave docker-bridge-ip`, `bridge-type` and `attach-bridge`.

The first two inspect this host's bridges. `attach-bridge` asks the agent to connect another bridge to weavenet's.
"""

import json
import os
from collections.abc import Mapping
from pathlib import Path

from adapters.command.arguments import Arguments
from adapters.command.common import request_or_fail
from adapters.shared.command_line import Failure, is_terminal, warn
from adapters.shared.host_network import ipv4_of, mtu_of
from core.defaults import BRIDGE, DOCKER_BRIDGE
from core.health.guest_mtu import guest_mtu_finding

DEVICES = Path("/proc/net/dev")
"""Lists the devices of this process's network namespace, whereas /sys shows those of the namespace that mounted it."""
NO_BRIDGE = "Weave bridge not found. Please run 'weave launch' and try again"


def docker_bridge_ip(args: list[str]) -> str:
    """Return the IPv4 address of Docker's bridge, without a trailing newline. Raises: UsageError, Failure."""
    Arguments("docker-bridge-ip", args).expect()
    name = docker_bridge(os.environ)
    address = ipv4_of(name)
    if not address:
        raise Failure(f"{name} has no IPv4 address: is Docker running? Set DOCKER_BRIDGE to use another bridge")
    return address


def bridge_type(args: list[str]) -> str:
    """Return the Weave Net bridge type that matches our bridge, with or without VXLAN. Raises: UsageError, Failure."""
    Arguments("bridge-type", args).expect()
    return f"{type_of(DEVICES.read_text())}\n"


def type_of(devices: str) -> str:
    """Return `bridged_fastdp` or `bridge`; `devices` is /proc/net/dev. Raises: Failure when there is no bridge."""
    names = [line.partition(":")[0].strip() for line in devices.splitlines()]
    if BRIDGE not in names:
        raise Failure(
            "Weave bridge not found; 'weave doctor' shows how to start the agent" if is_terminal() else NO_BRIDGE
        )
    return "bridged_fastdp" if any(name.startswith("vxlan-") for name in names) else "bridge"


def attach_bridge(args: list[str]) -> str:
    """Connect our bridge to another one, by default Docker's, with a veth pair. Raises: UsageError, Failure."""
    named = Arguments("attach-bridge", args).expect(optional=1)
    other = named[0] if named else docker_bridge(os.environ)
    request_or_fail("POST", "/attach-bridge", [("bridge", other)])
    bridge = json.loads(request_or_fail("GET", "/report"))["Router"]["Interface"].split()[0]
    if finding := guest_mtu_finding(other, mtu_of(other), mtu_of(bridge)):
        warn(f"{finding.result}; {finding.advice}")
    return ""


def docker_bridge(env: Mapping[str, str]) -> str:
    """Return the name of Docker's bridge."""
    return env.get("DOCKER_BRIDGE") or DOCKER_BRIDGE
