"""Parses and formats the port of a service, which for an export may have Docker's form `ADDRESS:PORT`."""

from typing import NamedTuple

from core.containers.published_ports import is_loopback
from core.formats.numbers import whole_number
from core.types import PORT_MAX, address_of, address_text, is_v4, subnet_of

PROTOCOLS = ("tcp", "udp")
UNUSABLE = (
    (("0.0.0.0/32", "::/128"), "omit it to listen on all addresses"),
    (("::1/128",), "the kernel does not forward connections to it; use 127.0.0.1"),
    (("0.0.0.0/8", "224.0.0.0/3", "ff00::/8"), "it is not a unicast address"),
    (("fe80::/10",), "it is link-local; use another address of that interface"),
)
"""The subnets in which no export can listen, each with the reason."""


class ListenPort(NamedTuple):
    """Where a service listens."""

    protocol: str
    address: str
    """Empty for all addresses."""
    port: int
    """0 if the user has left it out."""


def listen_port_of(text: str) -> ListenPort:
    """Parse `[ADDRESS:][PORT][/PROTOCOL]`, with IPv6 in brackets. Raises: ValueError, with a message for the user."""
    place, _, protocol = text.partition("/")
    host, colon, number = place.rpartition(":")
    protocol, port = (protocol or "tcp").lower(), whole_number(number, 1, PORT_MAX)
    if protocol not in PROTOCOLS or (place and port is None):
        raise ValueError(f"{text!r} is not a valid port: use 1 to {PORT_MAX}, followed by /udp unless it is TCP")
    return ListenPort(protocol, _listen_address_of(host) if colon else "", port or 0)


def is_valid_listen_address(text: str) -> bool:
    """Validate the address of a stored export, which any host may have written."""
    try:
        return _listen_address_of(_bracketed(text)) == text
    except ValueError:
        return False


def is_on_loopback(listen_address: str) -> bool:
    """Return whether only the programs of its own host reach an export with this address."""
    return bool(listen_address) and is_loopback(address_of(listen_address))


def port_text(protocol: str, address: str, port: int) -> str:
    """Return the text that `listen_port_of` reads, such as `80/tcp` or `127.0.0.1:5432/tcp`."""
    return f"{_bracketed(address)}:{port}/{protocol}" if address else f"{port}/{protocol}"


def _listen_address_of(host: str) -> str:
    """Return an address in its canonical form. Raises: ValueError."""
    is_bracketed = host.startswith("[") and host.endswith("]")
    try:
        address = address_of(host[1:-1] if is_bracketed else host)
    except ValueError:
        address = None
    if address is None or is_bracketed == is_v4(address):
        examples = "127.0.0.1:5432 or [fd00::7]:5432; the container's port belongs in --to"
        raise ValueError(f"{host[:64]!r} is not an IP address of a host: use ADDRESS:PORT, such as {examples}")
    for subnets, reason in UNUSABLE:
        if any(address in subnet_of(subnet) for subnet in subnets):
            raise ValueError(f"an export cannot be limited to {host}: {reason}")
    return address_text(address)


def _bracketed(address: str) -> str:
    return f"[{address}]" if ":" in address else address
