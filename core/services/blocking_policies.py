"""Finds the network policies that keep an export's clients from its endpoints, for a note in its status.

Health checks are exempt from policies, so such an export looks healthy. The note raises no alert, because a policy may
be meant to admit only containers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from itertools import islice, product

from core.context import Context
from core.facts.types import EndpointRecord, ServiceRecord
from core.ipam.peer_names import PeerLabels
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.ordered_set import OrderedSet
from core.policy.explain import ANY_CLIENT, parse_port, policy_verdict
from core.policy.model import Block
from core.policy.status import PolicyState
from core.services.return_paths import gateway_of
from core.types import Address, Cidr, PeerName, address_of, address_text, is_v4, subnet_of

PAIRS_MAX, CLIENTS_MAX = 16, 64
"""The pairs of exporting host and endpoint that are examined for one export, and the outside addresses for one pair."""
VERDICTS_MAX = 1_024
"""Evaluations of the policies for one status, which is built on the agent's thread. Further exports get no note."""


class BlockingPolicies:
    """The notes for one status."""

    def __init__(self, context: Context, snapshot: Callable[[], PolicyState]) -> None:
        """`snapshot` is called at most once, because it copies the state of all containers."""
        self._context = context
        self._snapshot = snapshot
        self._labels = PeerLabels(context)
        self._verdicts = 0

    def notes(
        self, service: ServiceRecord, hosts: Sequence[PeerName], endpoints: Sequence[EndpointRecord]
    ) -> tuple[str, ...]:
        """Return a note about the first endpoint that the clients of one of these exporting hosts may not reach."""
        for host, endpoint in islice(product(hosts, endpoints), PAIRS_MAX):
            gateway = gateway_of(self._context.facts, host, Cidr(Address(endpoint.address), endpoint.prefix))
            if not gateway or self._verdicts >= VERDICTS_MAX:
                continue
            if service.keeps_client_address:
                note = self._outside_clients_note(service, host, endpoint)
            else:
                note = self._exporting_host_note(service, host, address_of(gateway), endpoint)
            if note:
                return (note,)
        return ()

    def _exporting_host_note(
        self, service: ServiceRecord, host: PeerName, gateway: Address, endpoint: EndpointRecord
    ) -> str:
        if self._allows(service, gateway, endpoint):
            return ""
        return (
            f"a network policy denies the connections that {self._labels.of(host)} forwards; allow that host with an "
            f"ipBlock, and see {_why_command(service, gateway, endpoint)}"
        )

    def _outside_clients_note(self, service: ServiceRecord, host: PeerName, endpoint: EndpointRecord) -> str:
        own = addresses_of(self._context.facts, host)
        clients = (address for address in self._outside_addresses(endpoint) if address not in own)
        sample = list(islice(clients, CLIENTS_MAX + 1))
        if len(sample) > CLIENTS_MAX or any(self._allows(service, client, endpoint) for client in sample):
            return ""
        return (
            "a network policy denies all outside clients; with --keep-client-address, an ipBlock must allow them, not "
            f"the exporting host; see {_why_command(service, ANY_CLIENT, endpoint)}"
        )

    def _outside_addresses(self, endpoint: EndpointRecord) -> OrderedSet[Address]:
        """Return IPv4 addresses outside the overlay that represent all others for an endpoint's ingress policies."""
        config, addresses = self._context.config, [ANY_CLIENT]
        for block in self._ingress_blocks(Address(endpoint.address)):
            # The last address stands in if the first is the exporting host's.
            addresses += (block.cidr.lo, Address(block.cidr.hi - 1), *(Address(item.hi) for item in block.excepts))
        own_subnet = Cidr(Address(endpoint.address), endpoint.prefix).subnet
        overlay = [own_subnet, subnet_of(config.network_range), *config.subnets]
        return OrderedSet(item for item in addresses if is_v4(item) and not any(item in subnet for subnet in overlay))

    def _ingress_blocks(self, address: Address) -> Iterator[Block]:
        tables = self._policies.tables
        holder = tables.holder(address)
        for policy, _ in () if holder is None else tables.selecting(tables.classes.workloads[holder], is_into=True):
            peers = (peer for rule in policy.ingress or () for peer in rule.peers or ())
            yield from (peer for peer in peers if isinstance(peer, Block))

    def _allows(self, service: ServiceRecord, source: Address, endpoint: EndpointRecord) -> bool:
        self._verdicts += 1
        flow = (source, Address(endpoint.address), parse_port(f"{endpoint.port}/{service.protocol}"))
        is_allowed, _ = policy_verdict(self._context, self._policies, flow, None)
        return is_allowed

    @cached_property
    def _policies(self) -> PolicyState:
        return self._snapshot()


def _why_command(service: ServiceRecord, source: Address, endpoint: EndpointRecord) -> str:
    address = address_text(Address(endpoint.address))
    target = f"[{address}]" if ":" in address else address
    return f"'weave why {address_text(source)} {target}:{endpoint.port}/{service.protocol}'"
