"""Defines the names and addresses of simulated hosts, namespaces, containers and software versions."""

from core.defaults import DNS_DOMAIN
from core.types import PeerName

TODAY, NEXT = "", "next"
"""The version under test, and a simulated future version. See `releases`."""

SECOND_NAMES = 0x8000
"""Added to a host's index to derive its second peer name."""

PRIVATE_RANGE, PUBLIC_RANGE = "10.0.0.0/16", "192.0.0.0/16"
"""The addresses of hosts, and those of NATs and rented servers."""
STRANGER_ADDRESS = "198.51.100.1"
"""A public address that belongs to no host."""

TOGETHER = f"all.{DNS_DOMAIN}"
"""A DNS name that all containers share."""


def peer_name(index: int) -> PeerName:
    """Return the peer name of a host. The first is 02:00:00:00:00:01."""
    number = index + 1
    return PeerName(f"02:00:00:00:{number >> 8:02x}:{number & 255:02x}")


def address_of(index: int) -> str:
    """Return the underlay address of a host."""
    return f"10.0.{index // 250}.{index % 250 + 1}"


def nat_address_of(index: int) -> str:
    """Return the public address of a host behind a NAT."""
    return f"192.0.{index // 250}.{index % 250 + 1}"


def netns_of(container: str) -> str:
    """Return the path of a container's network namespace."""
    return f"/run/netns/{container}"


def name_of(container: str) -> str:
    """Return the DNS name of a container."""
    return f"{container}.{DNS_DOMAIN}"


def key_of(index: int, number: int = 0) -> str:
    """Return the fingerprint of a host's first key, or of a later one."""
    return f"key-{index}-{number}"
