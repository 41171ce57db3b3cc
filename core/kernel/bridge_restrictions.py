"""Decides how far the host itself is on the overlay: only as far as its operator has put it there.

The bridge is an interface of the host, so by default the host's programs would treat the whole overlay as a LAN.

    The bridge has                              Restrictions
    no address                                  no multicast flag, no IPv4, no IPv6
    only addresses for services                 no multicast flag, and no family in which no service has an address
    an exposed address, or one added by hand    none

An address from `weave expose --network` counts as one for services, because containers must not reach that host either.
The link-local address that the kernel generates does not count.

`datapath.devices.bridge_restrictions` applies the result.
"""

from enum import Enum

from core.kernel.nat_objects import NatRules
from core.types import cidr_of, is_v4


class Restriction(Enum):
    """A way in which the host is kept off the overlay. The values are recorded in the bridge's alias."""

    NO_IPV4 = "ipv4"
    """The host accepts and forwards no IPv4 packet from the bridge."""
    NO_IPV6 = "ipv6"
    """The same for IPv6, and it sends none, although the bridge has a link-local address."""
    NO_MULTICAST = "multicast"
    """The bridge lacks the flag by which Avahi and similar programs choose their interfaces."""


def restrictions(
    rules: NatRules | None, *, has_own_address: bool, has_foreign_address: bool
) -> tuple[Restriction, ...] | None:
    """Return the restrictions that the bridge needs; None if that is unknown, and nothing may be changed.

    `rules` say what our own addresses are for. They are written before an address is added, and removed after it.
    """
    if has_foreign_address or (rules is not None and rules.networks):
        return ()
    if rules is None or not rules.is_intact:
        # With an address of ours, the rules are about to be repaired, and will then say what it is for.
        return None if has_own_address else tuple(Restriction)
    needed = [Restriction.NO_MULTICAST]
    are_ipv4 = [is_v4(cidr_of(subnet).address) for subnet in rules.closed]
    if not any(are_ipv4):
        needed.append(Restriction.NO_IPV4)
    if all(are_ipv4):
        needed.append(Restriction.NO_IPV6)
    return tuple(needed)
