"""Lists the DNS zones that an exposed host's resolver sends to our DNS server: the domain, and the reverse zones.

The reverse zones cover exactly the exposed subnets, so the other addresses of a private range keep their names.
"""

import ipaddress
from collections.abc import Collection

from core.ordered_set import OrderedSet
from core.types import Subnet

ZONES_MAX = 256
"""The most domains that systemd-resolved accepts for one link."""
LABEL_BITS = {4: 8, 6: 4}
"""The bits of an address in one label of its reverse name, by IP version."""


def host_zones(domain: str, subnets: Collection[Subnet]) -> tuple[str, ...]:
    """Return the zones without a final dot, the domain first; none without a subnet.

    A subnet whose zones would exceed `ZONES_MAX` gets none. Its containers still resolve by name.
    """
    if not subnets:
        return ()
    zones = OrderedSet((domain.removesuffix("."),))
    for reverse in sorted(map(_reverse_zones, subnets), key=len):
        added = [zone for zone in reverse if zone not in zones]
        if len(zones) + len(added) <= ZONES_MAX:
            zones.add_all(added)
    return tuple(zones)


def _reverse_zones(subnet: Subnet) -> list[str]:
    """A zone ends at a label, so a subnet whose prefix ends inside one needs several: a /22 has four."""
    network = ipaddress.ip_network(str(subnet))
    bits = LABEL_BITS[network.version]
    prefix = network.prefixlen + -network.prefixlen % bits
    host_labels = (network.max_prefixlen - prefix) // bits
    names = (part.network_address.reverse_pointer for part in network.subnets(new_prefix=prefix))
    return [name.split(".", host_labels)[-1] for name in names]
