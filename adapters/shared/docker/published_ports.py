"""Finds published Docker ports that refuse connections because the server listens only on its weavenet address.

Docker forwards a published port to the container's address on Docker's bridge. But a server that binds to `$HOSTNAME`,
as Next.js does, gets the weavenet address, because the hostname resolves to that. `weave why` and `weave doctor` report
such ports of the proxy's containers, and the agent those on the plugin's networks that it cannot repair.
This module uses only the standard library, because the CLI imports it.
"""

import ipaddress
import struct
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import NamedTuple

from adapters.shared.docker.container import DockerContainer

LISTENING = {"tcp": "0A", "udp": "07"}
"""The state of a server's socket in /proc/net. Source: proc_net(5)."""
LISTEN_ON_ALL = (
    "make the server listen on 0.0.0.0 (for Next.js and others that listen on $HOSTNAME: -e HOSTNAME=0.0.0.0)"
)
REMEDY = f"{LISTEN_ON_ALL}, or run 'weave set --no-rewrite-hosts'"

Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class UnreachablePort(NamedTuple):
    """A published port whose server does not listen where Docker forwards it."""

    container: str
    port: str
    """In the container, as `3000/tcp`."""
    host_port: str
    address: str
    """Where the server listens."""

    def __str__(self) -> str:
        return (
            f"published port {self.host_port} of {self.container} refuses connections: its server listens on port "
            f"{self.port} of {self.address} only, and Docker forwards to the container's address on Docker's bridge"
        )


def unreachable_ports(container: DockerContainer, cidrs: Collection[str]) -> Iterator[UnreachablePort]:
    """Yield the unreachable ports. `cidrs` are the container's weavenet addresses."""
    # Addresses that Docker knows are those of the plugin, which get the published ports from the agent's rules.
    docker_addresses = [network.address for network in container.networks.values()]
    return ports_open_only_on(container, [cidr for cidr in cidrs if cidr.partition("/")[0] not in docker_addresses])


def ports_open_only_on(container: DockerContainer, cidrs: Collection[str]) -> Iterator[UnreachablePort]:
    """Yield the published ports whose servers listen on no other addresses than these, with or without a prefix."""
    ours = [ipaddress.ip_interface(cidr).ip for cidr in cidrs]
    for port, host_ports in container.published_ports.items():
        number, _, protocol = port.partition("/")
        if protocol not in LISTENING:
            continue
        bound = [ip for ip in _listeners(container.state.pid, protocol, int(number)) if not ip.is_loopback]
        if bound and all(address in ours for address in bound):
            yield UnreachablePort(container.name, port, host_ports[0], str(bound[0]))


def _listeners(pid: int, protocol: str, port: int) -> Iterator[Address]:
    """Yield the addresses on which a port is open in the network namespace of a process."""
    for table in (protocol, f"{protocol}6"):
        try:
            lines = Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]
        except OSError:
            # The container has exited, or the kernel has no IPv6.
            continue
        for fields in map(str.split, lines):
            digits, _, hex_port = fields[1].partition(":")
            if fields[3] == LISTENING[protocol] and int(hex_port, 16) == port:
                words = [int(digits[at : at + 8], 16) for at in range(0, len(digits), 8)]
                address = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
                yield getattr(address, "ipv4_mapped", None) or address
