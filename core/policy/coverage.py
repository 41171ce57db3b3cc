"""Decides on which of a Docker container's interfaces its policies apply.

Docker gives most containers a secondary interface on one of its own bridges, which has their default route and their
published ports. A policy *covers* these as well as the interface on the overlay. It cannot cover an interface that is
not a veth pair.
"""

from dataclasses import dataclass

from core.types import address_of

LOCALHOST = address_of("127.0.0.1")
"""The address by which policies know the host's own programs on Docker's bridges and at published ports."""
HOLD_EXPIRY_S = 120
"""How long the ports of starting containers stay closed without an agent."""


@dataclass(frozen=True, slots=True)
class CoveredStart:
    """A starting container whose ports on Docker's bridges must stay closed until its policies apply there."""

    host_ifname: str
    """The host end of its interface on the overlay."""
    sandbox: str
    """The path of its network namespace, which may not exist yet; empty if that is not known."""
    has_policies: bool
    """Its labels are known, and its interface on the overlay has the policies that follow from them."""
