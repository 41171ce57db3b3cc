"""Defines what `datapath.gateway_guard` reports about the addresses on Docker's gateway bridge."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class GatewayClaim:
    """The addresses of the bridge, or those that a container had when its port came up."""

    index: int
    """The ifindex of the bridge or the port."""
    name: str
    mac: str
    addresses: tuple[str, ...]
    """IP addresses, without prefix lengths."""


@dataclass(frozen=True, slots=True)
class GuardState:
    """What is not protected."""

    contested: tuple[GatewayClaim, ...] = ()
    """The claims that are not bound, because another device has one of their addresses."""
    failures: tuple[str, ...] = ()
    """Each device that could not be guarded, with the reason."""
