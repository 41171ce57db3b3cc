"""Derives the device names and the MAC address of a container's interface from its container and interface name.

The functions are pure, so a restarted agent computes the same values as its predecessor.
"""

import hashlib

from core.types import Address, PeerName

HOST_IFNAME_PREFIX, INNER_IFNAME_PREFIX = "vethwepl", "vethwepg"
HOST_IFNAME_DIGITS = 7
"""Linux allows 15 bytes in an interface name."""


def host_ifname(container: str, ifname: str) -> str:
    """Return the name of the host side of a container's veth pair. It is deterministic and 15 bytes long."""
    return HOST_IFNAME_PREFIX + _digits(container, ifname)


def inner_ifname(container: str, ifname: str) -> str:
    """Return the name of a veth's container side until libnetwork moves it. It is deterministic and 15 bytes long."""
    return INNER_IFNAME_PREFIX + _digits(container, ifname)


def _digits(container: str, ifname: str) -> str:
    digest = hashlib.blake2b(f"{container}\0{ifname}".encode(), digest_size=16).hexdigest()
    return digest[:HOST_IFNAME_DIGITS]


def mac_of(peer: PeerName, container: str, ifname: str) -> str:
    """Return the MAC address of an interface.

    It is deterministic, so neighbour caches stay valid when a container is attached again on the same host.
    """
    text = "\0".join((peer, container, ifname))
    digest = hashlib.blake2b(text.encode(), digest_size=6).digest()
    # Locally administered, unicast.
    octets = (digest[0] & 0xFE | 0x02, *digest[1:])
    return ":".join(f"{octet:02x}" for octet in octets)


def mac_of_endpoint(endpoint: str) -> str:
    """Return the MAC address for the ID of a Docker endpoint.

    It must never recur, because updaters such as Watchtower pin it on the container that they create next.
    """
    return mac_of(PeerName(""), endpoint, "")


def mac_of_address(address: Address) -> str:
    """Return the MAC address for an IPv4 address on a named network, if its request names none."""
    # 0x02 means locally administered. The second octet distinguishes it from Docker's own, which begin with 02:42.
    return ":".join(f"{octet:02x}" for octet in (0x02, 0x57, *address.to_bytes(16)[-4:]))
