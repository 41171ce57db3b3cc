"""Describes a DNS relay: the sockets in a container's network namespace at which our DNS server answers its queries.

A relay combines our names with a container's other DNS servers. It answers for the names on the overlay network, and
forwards all other queries from inside the namespace, as Docker's embedded server does.

The Docker proxy and the Podman plugin request relays, and `core/containers/relay_settings.py` derives those on the
Docker plugin's networks. The agent opens their sockets (`adapters/agent/dns/relays.py`), and the DNS server serves them
(`adapters/dns_server/relays.py`).
"""

import ipaddress
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DOCKER_DNS_SERVER
from core.dns.queriers import RelayClient

IDENTIFY_S = 3.0
"""How long a container is looked for once its namespace exists. Then it gets the responses of an unknown client."""
RELAYS_MAX = 2_048
"""Twice the port limit of a bridge."""
TCP_FORWARDERS = 2
"""A relay's sockets for forwarding over TCP. While they are busy, queries are tried over UDP, and queue for one."""
SOCKETS_PER_RELAY = 4 + TCP_FORWARDERS
"""In this order: the owner of the nftables table, the UDP and TCP listeners, and the UDP and TCP forwarders."""


@dataclass(frozen=True, slots=True)
class Relay:
    """The settings of one relay."""

    netns: str
    """The path of the container's network namespace, which may not exist yet."""
    address: str
    """The IPv4 address in the container's `resolv.conf`; empty to divert nothing, and only describe the container."""
    servers: tuple[str, ...]
    """The addresses to which other queries are forwarded."""
    client: RelayClient | None = None
    """None until the container is identified. Queries for our names are held until then."""
    unless_ours: tuple[str, ...] = ()
    """The container's `--dns` servers. If one of them is our DNS server, nothing is diverted."""

    def to_text(self) -> str:
        """Serialise the settings for `relay_of`."""
        return json.dumps(asdict(self))


def relay_to(servers: Sequence[str], netns: str, ours: str) -> Relay | None:
    """Return the relay for a container that has these DNS servers, and would otherwise query ours at `ours`.

    None if there are none, or if the user has listed one of our addresses, and so has chosen how to combine them.
    """
    try:
        servers = tuple(str(ipaddress.ip_address(server)) for server in servers)
    except ValueError:
        return None
    if not servers or any(server in (ours, DNS_SERVER, DNS_NO_RECURSION_ADDRESS) for server in servers):
        return None
    # Without the relay, the queries reach whichever server really has the address. Only IPv4 can be diverted.
    address = DOCKER_DNS_SERVER if DOCKER_DNS_SERVER in servers or ":" in ours else ours
    return Relay(netns, address, servers, RelayClient())


def relay_of(text: str) -> Relay:
    """Parse and validate the output of `to_text`. Raises: ValueError."""
    try:
        values = json.loads(text)
        return Relay(
            str(values["netns"]),
            values["address"] and str(ipaddress.IPv4Address(values["address"])),
            tuple(str(ipaddress.ip_address(server)) for server in values["servers"]),
            values["client"] and client_of(values["client"]),
            tuple(map(str, values["unless_ours"])),
        )
    except (KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"malformed settings of a DNS relay: {error!r}") from error


def client_of(values: Mapping[str, Any]) -> RelayClient:  # JSON or MessagePack
    """Return the client with these fields. Raises: ValueError, KeyError, TypeError, AttributeError."""
    return RelayClient(
        tuple(str(ipaddress.ip_interface(cidr)) for cidr in values["cidrs"]),
        str(values["name"]),
        str(values["project"]),
        {
            str(name): tuple(str(ipaddress.ip_address(address)) for address in addresses)
            for name, addresses in values["private_names"].items()
        },
        # A saved file may lack these.
        tuple(map(str, values.get("networks", ()))),
        bool(values.get("is_only_on_named")),
    )
