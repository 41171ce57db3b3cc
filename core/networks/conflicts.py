"""Finds the conflicts of named networks whose hosts chose subnets or addresses without hearing of each other.

Nothing is renumbered or disconnected, because Docker has configured the addresses. The advice is to recreate them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from core.containers.index import by_holder
from core.context import Context
from core.defaults import ENDPOINT, SHORT_ID_SIZE
from core.facts.types import ContainerRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.networks.claims import AddressClaim
from core.types import address_text
from core.wording.lists import abridged
from core.wording.peer_names import PeerLabels

SHOWN_MAX = 5
"""Containers that one message names."""


def conflicts(context: Context, claims: Sequence[AddressClaim]) -> Iterator[ReportedProblem]:
    """Yield all conflicts among the claims that count. O(claims and containers)."""
    if not claims:
        return
    claims = sorted(claims)
    names = _Names(by_holder(context.facts), PeerLabels(context))
    named = [claim for claim in claims if claim.network]
    for subnet, members in _grouped(named, lambda claim: claim.cidr.subnet).items():
        networks = _grouped(members, lambda claim: claim.network)
        if len(networks) > 1:
            smallest = min(networks, key=lambda network: (len(networks[network]), network))
            yield alarm(
                Problem.NETWORKS_OVERLAP,
                f"the networks {' and '.join(sorted(networks))} were created apart and have the same subnet {subnet}, "
                "so they are not isolated from each other",
                f"take {names.owners(networks[smallest])} down on all hosts, and then up again",
                subject=smallest,
            )
    for network, members in _grouped(named, lambda claim: claim.network).items():
        subnets = _grouped(members, lambda claim: claim.cidr.subnet)
        if len(subnets) > 1:
            yield alarm(
                Problem.NETWORK_SPLIT,
                f"the network {network} has the subnets {' and '.join(map(str, sorted(subnets)))}, because its hosts "
                "chose them apart, so its containers do not all reach each other",
                f"take {names.owners(members)} down on all hosts, and then up again",
                subject=network,
            )
    for address, holders in _grouped(claims, lambda claim: claim.cidr.address).items():
        if len(holders) > 1 and (on_network := [claim for claim in holders if claim.network]):
            newest = max(on_network, key=lambda claim: (claim.at_ms, claim))
            yield alarm(
                Problem.ADDRESS_CONFLICT,
                f"{address_text(address)} on the network {newest.network} is assigned to {names.containers(holders)}",
                f"restart {names.containers([newest])}",
                subject=address_text(address),
            )


class _Names(NamedTuple):
    records: Mapping[tuple[str, str], ContainerRecord]
    labels: PeerLabels

    def owners(self, claims: Sequence[AddressClaim]) -> str:
        """Name the Compose projects of containers, and the containers that have none."""
        by_project = _grouped(claims, self._project)
        parts = [f"the project {project}" for project in sorted(by_project) if project]
        return " and ".join((*parts, *([self.containers(by_project[""])] if "" in by_project else [])))

    def containers(self, claims: Sequence[AddressClaim]) -> str:
        names = [f"{self._name(claim)} on {self.labels.of(claim.peer)}" for claim in claims]
        return abridged(names, SHOWN_MAX, separator=" and ")

    def _project(self, claim: AddressClaim) -> str:
        record = self.records.get((claim.peer, claim.holder))
        return "" if record is None else record.project

    def _name(self, claim: AddressClaim) -> str:
        record = self.records.get((claim.peer, claim.holder))
        return claim.holder.removeprefix(ENDPOINT)[:SHORT_ID_SIZE] if record is None else record.name


def _grouped[K](claims: Sequence[AddressClaim], key: Callable[[AddressClaim], K]) -> dict[K, list[AddressClaim]]:
    groups: dict[K, list[AddressClaim]] = {}
    for claim in claims:
        groups.setdefault(key(claim), []).append(claim)
    return groups
