"""Decides on which of a Docker container's interfaces its policies apply.

Policies are enforced on a container's interface on the overlay. Docker gives most containers a secondary interface on
one of its own bridges, which has their default route and their published ports. A policy with the annotation
`INTERFACES` *covers* these too. It cannot cover an interface that is not a veth pair, or one on an older host.
"""

from __future__ import annotations

from dataclasses import dataclass

from core.defaults import GATEWAY_NETWORK
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import ContainerRecord, PeerRecord
from core.formats.versions import version_numbers
from core.types import PeerName, address_of

INTERFACES, ALL = "weavenet/interfaces", "all"
"""The annotation, and its only value."""
FIRST_VERSION = (0, 14)
DOCKERS_BRIDGES = ("bridge", GATEWAY_NETWORK)
"""The networks that are bridges on every host."""
PROXY_ADDRESS = address_of("127.0.0.1")
"""What policies see in place of the bridge's address, from which Docker's userland proxy connects for any client."""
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


def cannot_cover(facts: FactIndex, peer: PeerName, record: ContainerRecord, network: str) -> str:
    """Return why no policy can apply to a container's interface on one of Docker's networks; empty if one can."""
    writer = facts.get(peer, peer_key(), PeerRecord)
    is_older = writer is None or version_numbers(writer.version) < FIRST_VERSION
    if not is_older and network in record.bridges:
        return ""
    return "its host needs an upgrade" if is_older or network in DOCKERS_BRIDGES else "that is not a bridge"
