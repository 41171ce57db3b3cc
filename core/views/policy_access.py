"""Lists who can connect to the containers of each policy, and where these can connect to, for the web UI.

The lists are the effect of all policies at both ends, not the rules of one: `core.views.paths.reachability` decides.
The map is drawn again after every change, so the work is bounded, and a list that does not fit is left out as a whole.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import product
from typing import NamedTuple

from core.facts.types import (
    KINDS,
    EndpointRecord,
    EnforcedRecord,
    LastAddresses,
    LinkRecord,
    NameRecord,
    PortRecord,
    RingClaim,
    TextRecord,
)
from core.policy.budget import Budget, BudgetSpent
from core.policy.equivalence_classes import WorkloadId
from core.types import Address, Subnet, address_text
from core.views.paths.paths import Paths
from core.views.paths.port_sets import PortSet, ports_text
from core.views.paths.reachability import ExternalRange, Party, Reachability
from core.views.snapshot import Snapshot

ATTACHMENTS_MAX = 3_000
"""Beyond this, nothing is listed, because merely grouping the containers would delay the map."""
STEPS_MAX = 600_000
"""The budget for all policies."""
NAME_STEPS = 15
"""The cost of listing a container, which is then compared, encoded and sent to each browser."""
NAMES_MAX = 12
"""More containers than this are not named if they are all that share a network with the selected ones."""
IRRELEVANT_FACTS = (
    EndpointRecord,
    EnforcedRecord,
    LastAddresses,
    LinkRecord,
    NameRecord,
    PortRecord,
    RingClaim,
    TextRecord,
)
"""These change often, or with the state of a host, and no list depends on them."""
PolicyKey = tuple[str, str]
"""A policy's title and cluster."""


class Omission(StrEnum):
    """Why there is no list, as the web UI shows it."""

    NOT_COVERED = "not restricted by this policy"
    TOO_MANY = "too many to list"


@dataclass(frozen=True, slots=True)
class Access:
    """Some peers for which the same ports are open, in one direction."""

    ports: str
    containers: tuple[WorkloadId, ...]
    """Also hosts, at their overlay addresses. An ingress policy never applies to a container's own host."""
    has_all_neighbours: bool
    """Whether all containers that share a network with a selected one are meant too."""
    addresses: tuple[str, ...]
    """CIDRs, or ranges such as `10.0.0.1-10.0.0.6`. Only their addresses outside the overlay are meant."""
    only_for: tuple[WorkloadId, ...]
    """The selected containers to which it applies; empty for all."""


@dataclass(frozen=True, slots=True)
class PolicyAccess:
    """The containers of one policy, and their connections."""

    selects: tuple[WorkloadId, ...] | Omission = Omission.TOO_MANY
    ingress: tuple[Access, ...] | Omission = Omission.TOO_MANY
    egress: tuple[Access, ...] | Omission = Omission.TOO_MANY


def policy_access(snapshot: Snapshot) -> dict[PolicyKey, PolicyAccess]:
    """Return the lists of each policy. A policy is missing if there is too much to examine."""
    tables = snapshot.policy.tables
    if not tables.policies or len(tables.classes.workloads) > ATTACHMENTS_MAX:
        return {}
    return _Lister(snapshot).by_policy()


class AccessCache:
    """Keeps the last result of `policy_access`, so that a change of a link or a name does not cost another.

    A `Memo` cannot do that, because it belongs to the live facts, and each snapshot has a copy of them.
    """

    def __init__(self) -> None:
        self._last: tuple[object, dict[PolicyKey, PolicyAccess]] = (None, {})

    def of(self, snapshot: Snapshot) -> dict[PolicyKey, PolicyAccess]:
        """Return `policy_access` for a snapshot of the same agent as before. Nobody may modify the result."""
        tables = snapshot.policy.tables
        versions = snapshot.facts.version(*(kind for kind in KINDS.values() if kind not in IRRELEVANT_FACTS))
        inputs = (versions, tables.policies, tables.classes.namespaces, tables.classes.workloads)
        if inputs != self._last[0]:
            self._last = (inputs, policy_access(snapshot))
        return self._last[1]


class _Peers(NamedTuple):
    """The peers of one party for which the same ports are open."""

    ports: PortSet
    parties: frozenset[Party]
    has_all_neighbours: bool
    addresses: tuple[str, ...]


@dataclass(slots=True)
class _Found:
    parties: list[Party] = field(default_factory=list)
    addresses: list[str] = field(default_factory=list)


class _Lister:
    def __init__(self, snapshot: Snapshot) -> None:
        self._tables, self._budget = snapshot.policy.tables, Budget(STEPS_MAX)
        self._reachability = Reachability(Paths(snapshot), self._budget)
        self._peers: dict[tuple[Party, bool], list[_Peers]] = {}

    def by_policy(self) -> dict[PolicyKey, PolicyAccess]:
        try:
            selected = self._selected()
            selects = {key: self._ids(parties) for key, parties in selected.items()}
        except BudgetSpent:
            return {}
        found = {}
        # A policy for all containers must not use up the budget of the others.
        for policy in sorted(self._tables.policies.values(), key=lambda it: len(selected[it.title, it.cluster])):
            key = (policy.title, policy.cluster)
            ingress, egress = (
                Omission.NOT_COVERED if policy.rules(is_into=is_into) is None else self._list(selected[key], is_into)
                for is_into in (True, False)
            )
            found[key] = PolicyAccess(selects[key], ingress, egress)
        return found

    def _selected(self) -> dict[PolicyKey, list[Party]]:
        selected: dict[PolicyKey, dict[Party, None]] = {
            (policy.title, policy.cluster): {} for policy in self._tables.policies.values()
        }
        for party, is_into in product(self._reachability.containers, (True, False)):
            for policy in self._reachability.policies(party, is_into=is_into):
                selected[policy.title, policy.cluster][party] = None
        return {key: list(parties) for key, parties in selected.items()}

    def _list(self, selected: Sequence[Party], is_into: bool) -> tuple[Access, ...] | Omission:
        with suppress(BudgetSpent):
            return tuple(
                Access(
                    ports_text(peers.ports),
                    self._ids(peers.parties),
                    peers.has_all_neighbours,
                    peers.addresses,
                    self._ids(own) if len(own) < len(selected) else (),
                )
                for peers, own in self._merged(selected, is_into).items()
            )
        return Omission.TOO_MANY

    def _merged(self, selected: Sequence[Party], is_into: bool) -> dict[_Peers, list[Party]]:
        """Return the selected containers by their peers.

        No policy applies between a container and itself, so it may count as its own peer. That merges "b, c for a",
        "a, c for b" and "a, b for c" into "a, b, c".
        """
        entries = [(own, peers) for own in selected for peers in self._peers_of(own, is_into)]
        self._budget.spend(sum(5 + len(peers.parties) // 10 for _, peers in entries))
        padded = [_with_itself(own, peers) for own, peers in entries]
        counts = Counter(padded)
        merged: dict[_Peers, list[Party]] = {}
        for (own, peers), wider in zip(entries, padded, strict=True):
            merged.setdefault(wider if counts[wider] > 1 else peers, []).append(own)
        return merged

    def _peers_of(self, own: Party, is_into: bool) -> list[_Peers]:
        if (own, is_into) not in self._peers:
            self._peers[own, is_into] = list(self._find_peers(own, is_into))
        return self._peers[own, is_into]

    def _find_peers(self, own: Party, is_into: bool) -> Iterator[_Peers]:
        reachability = self._reachability
        neighbours, by_ports = reachability.neighbours(own), dict[PortSet, _Found]()
        for other in (*neighbours, *reachability.hosts(own, is_into=is_into)):
            if ports := reachability.open_ports(own, other, is_into=is_into):
                (by_ports.get(ports) or by_ports.setdefault(ports, _Found())).parties.append(other)
        for external in reachability.external_ranges(own, is_into=is_into):
            by_ports.setdefault(external.ports, _Found()).addresses.append(_range_text(external))
        for ports, found in by_ports.items():
            parties = frozenset(found.parties)
            has_all = parties.issuperset(neighbours) and sum(len(it.members) for it in neighbours) > NAMES_MAX
            yield _Peers(ports, parties.difference(neighbours) if has_all else parties, has_all, tuple(found.addresses))

    def _ids(self, parties: Collection[Party]) -> tuple[WorkloadId, ...]:
        """Return one attachment of each container, ascending."""
        self._budget.spend(NAME_STEPS * sum(len(party.members) for party in parties))
        return tuple(sorted({(it.peer, it.holder) for party in parties for it in party.members}))


def _with_itself(own: Party, peers: _Peers) -> _Peers:
    if len(own.members) > 1 or peers.has_all_neighbours:
        return peers
    return peers._replace(parties=peers.parties | {own})


def _range_text(external: ExternalRange) -> str:
    lo, size = external.lo, external.hi - external.lo
    if size.bit_count() == 1 and lo % size == 0:
        return str(Subnet(lo, Subnet(lo, 0).width + 1 - size.bit_length()))
    return f"{address_text(lo)}-{address_text(Address(external.hi - 1))}"
