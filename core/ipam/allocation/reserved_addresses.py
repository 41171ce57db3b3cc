"""Shares the reserved addresses of a Docker network among hosts: those of `--gateway` and `--aux-address`.

The network is created on each host, and each requests these addresses. The first request gets a lease, which keeps all
hosts from allocating the address. The others succeed without one, because an address has only one holder. Of
simultaneous requests, all but one are refused, and succeed when the driver repeats them.
"""

from core.context import Context
from core.defaults import RESERVED_IDENT_PREFIX
from core.facts.keys import read_address_key
from core.facts.old_records import may_be_reserved
from core.facts.types import AddressRecord, AttachmentRecord
from core.types import Address, PeerName, address_text


def is_reserved_elsewhere(context: Context, ident: str, address: Address) -> bool:
    """Return whether a claim is for a reserved address that another host has leased. O(leases of all hosts)."""
    if not ident.startswith(RESERVED_IDENT_PREFIX):
        return False
    holders = (
        peer
        for peer, key, lease in context.facts.all(AddressRecord)
        if lease.address == address and may_be_reserved(read_address_key(key)[0])
    )
    ignored = {context.me, *context.removed_peers()}
    return any(peer not in ignored and not _is_on_interface(context, peer, address) for peer in holders)


def _is_on_interface(context: Context, peer: PeerName, address: Address) -> bool:
    cidrs = (cidr for _, record in context.facts.of(peer, AttachmentRecord) for cidr in record.addresses)
    return any(cidr.partition("/")[0] == address_text(address) for cidr in cidrs)
