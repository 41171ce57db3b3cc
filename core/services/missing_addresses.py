"""Finds the hosts that serve an export without an address in an endpoint's subnet, for its status.

The endpoint's own host checks it, so it passes although such a host's clients do not reach it. If no serving host has
an address there, the endpoint is not healthy. If only some lack one, they get a note, because an export on all hosts
includes those that never have an address. The port forwards to the endpoint in either case: the host may be about to
get an address, or reach the endpoint by a route of its administrator.
"""

from collections.abc import Iterator, Sequence
from functools import cache, partial
from itertools import islice

from core.attach.exposure import host_addresses
from core.context import Context
from core.facts.types import EndpointRecord
from core.ordered_set import OrderedSet
from core.types import Address, Cidr, PeerName, Subnet
from core.wording.peer_names import PeerLabels

NOTES_MAX = 3
"""Subnets that are named for one export."""


class MissingAddresses:
    """The findings for one status. Exports usually share their hosts and subnets, so each pair is examined once."""

    def __init__(self, context: Context) -> None:
        self._labels = PeerLabels(context)
        self._addresses_of = cache(partial(host_addresses, context.facts))
        self._outside = cache(self._hosts_outside)
        self._note = cache(self._examine)

    def problem(self, hosts: tuple[PeerName, ...], endpoint: EndpointRecord) -> str:
        """Return why none of these serving hosts reaches an endpoint; empty if one does, or if there are none."""
        subnet = Cidr(Address(endpoint.address), endpoint.prefix).subnet
        return f"no serving host has an address in {subnet}" if hosts and self._outside(hosts, subnet) == hosts else ""

    def notes(self, hosts: Sequence[PeerName], endpoints: Sequence[EndpointRecord]) -> Iterator[str]:
        """Yield a note for each subnet of these endpoints in which some of these hosts have no address."""
        subnets = OrderedSet(Cidr(Address(endpoint.address), endpoint.prefix).subnet for endpoint in endpoints)
        notes = (self._note(tuple(hosts), subnet) for subnet in subnets)
        return islice(filter(None, notes), NOTES_MAX)

    def _hosts_outside(self, hosts: tuple[PeerName, ...], subnet: Subnet) -> tuple[PeerName, ...]:
        return tuple(host for host in hosts if not any(own.address in subnet for own in self._addresses_of(host)))

    def _examine(self, hosts: tuple[PeerName, ...], subnet: Subnet) -> str:
        outside = self._outside(hosts, subnet)
        if not outside:
            return ""
        verb, pronoun = ("has", "its") if len(outside) == 1 else ("have", "their")
        return (
            f"{self._labels.listed(outside)} {verb} no address in {subnet}, so {pronoun} clients may not reach the "
            "endpoints there; if that lasts, free an address in that subnet, or assign one with 'weave expose CIDR' if "
            "it is outside the allocation range"
        )
