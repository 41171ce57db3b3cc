"""Decides which addresses of a name a particular client receives, for the DNS server, `weave why` and the simulator.

For every client:

- A name of its DNS group never resolves to a container outside the group, even while the group's own is stopped.
- Members that are not ready are omitted, unless none is ready, or the client is itself a member that is starting.

On the Docker plugin's networks, the first of `_RULES` that applies to a name decides:

1. A name on another Docker network of the client belongs to that network.
2. A name of the client's Compose project resolves within that project, on all hosts. That includes aliases outside the
   weave domain. A service that the project only depends on resolves to no other project.
3. A placed service that has no reachable replica resolves to its last addresses on named networks, because a client
   that is told that it does not exist may crash, or take a public address from a search domain.
4. The name of a local container resolves to that container alone.
5. Any other name resolves to its containers on all hosts.

The names on a network that spans hosts by name are only for its members, as `NAME` and as `NAME.NETWORK`. They precede
those in the weave domain, in the order of the networks' names. A client that is only on such networks resolves no other
short names. A name without the weave domain omits the addresses in subnets that the client cannot reach.

All names are in lower case, with a dot after each label. The DNS server loads this module, so it imports little.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

from core.dns.answer_types import LOCAL, NETWORK_KEY_PREFIX, Member, Membership
from core.dns.queriers import LocalContainers, Querier


class Memberships(Protocol):
    """The records of one host."""

    domain_name: str

    def membership(self, key: str) -> Membership:
        """Return the membership for a key of the zone; an empty one if there is none."""

    def group_of(self, addresses: Sequence[bytes]) -> str:
        """Return the DNS group of the client with these addresses; empty if it has none."""


class Rule(Enum):
    """What has decided a response."""

    PRIVATE = auto()
    GROUP = auto()
    PROJECT = auto()
    UNREACHABLE_HOST = auto()
    NETWORK = auto()
    LOCAL_CONTAINER = auto()
    NOT_ON_NETWORKS = auto()
    DOMAIN = auto()


class Referral(Enum):
    """Who answers a query in place of the rules."""

    TABLE = auto()
    """The response is the same as for any other client."""
    FORWARD = auto()
    """The client's own DNS server."""
    MISSING = auto()
    """The same, but for a name that may be among the records that have not arrived yet."""


class Resolution(NamedTuple):
    """The result for one name and client. Without members or a referral, it is NXDOMAIN."""

    rule: Rule
    members: Sequence[Member] = ()
    """With a referral, those that the client is known to receive from there."""
    referral: Referral | None = None


def resolve(records: Memberships, name: str, querier: Querier, local: LocalContainers) -> Resolution:
    """Resolve a name for a container. `local` are the containers of its host."""
    if not querier.name:
        return resolve_for_addresses(records, name, querier.addresses)
    query = _Query(records, name, querier, local)
    for rule in _RULES:
        if (resolution := rule(query)) is not None:
            return resolution
    return _any_in_domain(query)


def resolve_for_addresses(records: Memberships, name: str, addresses: Sequence[bytes]) -> Resolution:
    """Resolve a name for a client that is not on the plugin's networks."""
    membership, rule = _in_domain(records, name, addresses)
    if not membership.members and not membership.reserved_by:
        return _same_for_all(records, name)
    return Resolution(rule, _by_readiness(membership.members, addresses))


def preferred(members: Sequence[Member]) -> Sequence[Member]:
    """Return the members that are ready, or all if none is."""
    return [member for member in members if member.is_ready] or members


class _Query:
    """A name and its client, with the lookups that the rules share."""

    __slots__ = ("_in_domain", "is_complete", "local", "name", "on_networks", "querier", "records")

    def __init__(self, records: Memberships, name: str, querier: Querier, local: LocalContainers) -> None:
        self.records, self.name, self.querier, self.local = records, name, querier, local
        self.is_complete = _ends_with(name, records.domain_name)
        self._in_domain: tuple[Membership, Rule] | None = None
        self.on_networks: list[tuple[str, Membership]] = []
        """What it refers to on the client's named networks: the name without its network, and its membership."""
        for suffix, label in querier.networks:
            for short in (name, name.removesuffix(suffix)) if _ends_with(name, suffix) else (name,):
                membership = records.membership(f"{NETWORK_KEY_PREFIX}{short}{label}")
                if membership.members or membership.reserved_by or membership.unreachable:
                    self.on_networks.append((short, membership))

    def in_domain(self) -> tuple[Membership, Rule]:
        self._in_domain = self._in_domain or _in_domain(self.records, self.name, self.querier.addresses)
        return self._in_domain

    def reachable(self, members: Sequence[Member]) -> Sequence[Member]:
        if self.is_complete or not members:
            return members
        subnets, allocated = self.querier.subnets, self.local.allocation_range
        return [it for it in members if it.address in subnets or it.address not in allocated]

    def choose(self, name: str, members: Sequence[Member]) -> Sequence[Member]:
        """Return the member that is the local container with this name, or else those that are ready."""
        named = self.local.addresses(name, self.querier)
        return [it for it in members if it.address in named] or _by_readiness(members, self.querier.addresses)


def _private_name(query: _Query) -> Resolution | None:
    members = query.querier.private_names.get(query.name)
    if members is None:
        return None
    # Docker searches all networks of the client, so it may prefer a local container of ours with the same name.
    rivals = (query.records.membership(query.name + query.records.domain_name), *(it for _, it in query.on_networks))
    is_ambiguous = any(member.rank == LOCAL for rival in rivals for member in rival.members)
    return Resolution(Rule.PRIVATE, members, None if is_ambiguous else Referral.FORWARD)


def _own_on_networks(query: _Query) -> Resolution | None:
    for name, membership in query.on_networks:
        if own := _of_project(membership, query.querier.project):
            return Resolution(Rule.PROJECT, query.choose(name, own))
    return None


def _placed_on_unreachable_host(query: _Query) -> Resolution | None:
    """Any reachable container wins that a later rule would give, except another project's over the client's own."""
    candidates = [membership.unreachable for _, membership in query.on_networks if membership.unreachable]
    if not candidates:
        return None
    in_own_project = _own_in_domain(query)
    for members in candidates:
        if own := [member for member in members if member.project == query.querier.project]:
            is_reachable = in_own_project is not None and in_own_project.members
            return None if is_reachable else Resolution(Rule.UNREACHABLE_HOST, preferred(own))
    if in_own_project or _reserved_on_networks(query) or _any_on_networks(query) or _local_container(query):
        return None
    if not query.querier.is_only_on_named and query.reachable(query.in_domain()[0].members):
        return None
    return Resolution(Rule.UNREACHABLE_HOST, preferred(candidates[0]))


def _own_in_domain(query: _Query) -> Resolution | None:
    if query.querier.is_only_on_named and not query.is_complete:
        return None
    membership, rule = query.in_domain()
    if rule is Rule.GROUP:
        return Resolution(rule, query.choose(query.name, query.reachable(membership.members)))
    aliases = () if query.is_complete else query.reachable(query.records.membership(query.name).members)
    own = _of_project(membership, query.querier.project, aliases)
    return None if own is None else Resolution(Rule.PROJECT, query.choose(query.name, query.reachable(own)))


def _reserved_on_networks(query: _Query) -> Resolution | None:
    for _, membership in query.on_networks:
        if _of_project(membership, query.querier.project) is not None:
            return Resolution(Rule.PROJECT)
    return None


def _any_on_networks(query: _Query) -> Resolution | None:
    for name, membership in query.on_networks:
        if membership.members:
            return Resolution(Rule.NETWORK, query.choose(name, membership.members))
    return None


def _local_container(query: _Query) -> Resolution | None:
    if addresses := query.local.addresses(query.name, query.querier):
        return Resolution(Rule.LOCAL_CONTAINER, [Member(it, 0, LOCAL) for it in addresses], Referral.FORWARD)
    return None


def _not_on_networks(query: _Query) -> Resolution | None:
    name, querier = query.name, query.querier
    if not querier.networks or query.is_complete or (not querier.is_only_on_named and query.in_domain()[0].members):
        return None
    if name.count(".") == 1 or any(_ends_with(name, suffix) for suffix, _ in querier.networks):
        return Resolution(Rule.NOT_ON_NETWORKS, (), Referral.MISSING)
    is_external = querier.is_only_on_named and not name.endswith(".arpa.")
    return Resolution(Rule.NOT_ON_NETWORKS, (), Referral.FORWARD) if is_external else None


_RULES = (
    _private_name,
    _own_on_networks,
    _placed_on_unreachable_host,
    _own_in_domain,
    _reserved_on_networks,
    _any_on_networks,
    _local_container,
    _not_on_networks,
)
"""Each returns None if it does not apply. If none does, `_any_in_domain` decides."""


def _any_in_domain(query: _Query) -> Resolution:
    membership, rule = query.in_domain()
    if not membership.members:
        return _same_for_all(query.records, query.name)
    members = _by_readiness(query.reachable(membership.members), query.querier.addresses)
    return Resolution(rule, members, None if members else Referral.FORWARD)


def _same_for_all(records: Memberships, name: str) -> Resolution:
    """Leave a name to the table, which has addresses for it only if it is `NAME.NETWORK` with the domain."""
    if not _ends_with(name, records.domain_name):
        return Resolution(Rule.DOMAIN, (), Referral.TABLE)
    membership = records.membership(NETWORK_KEY_PREFIX + name.removesuffix(records.domain_name))
    return Resolution(Rule.DOMAIN, preferred(membership.members), Referral.TABLE)


def _in_domain(records: Memberships, name: str, addresses: Sequence[bytes]) -> tuple[Membership, Rule]:
    """Return the membership of a name in the client's DNS group, or else in the weave domain."""
    is_complete = _ends_with(name, records.domain_name)
    labels = name.removesuffix(records.domain_name) if is_complete else name
    if group := records.group_of(addresses):
        own = records.membership(labels + group)
        # A resolver tries the complete name when its search finds nothing in the group.
        if (own.members and not is_complete) or (own.reserved_by and not own.members):
            return own, Rule.GROUP
    return records.membership(labels + records.domain_name), Rule.DOMAIN


def _of_project(membership: Membership, project: str, aliases: Sequence[Member] = ()) -> Sequence[Member] | None:
    """Return the members to which a Compose project limits a name; None if it sets no limit."""
    if not project:
        return None
    own = [member for member in (*membership.members, *aliases) if member.project == project]
    if own or project in membership.reserved_by:
        return own
    if project in membership.needed_by and any(member.project for member in membership.members):
        return [member for member in membership.members if not member.project]
    return None


def _by_readiness(members: Sequence[Member], addresses: Sequence[bytes]) -> Sequence[Member]:
    if len(members) < 2 or any(member.is_starting and member.address in addresses for member in members):
        return members
    return preferred(members)


def _ends_with(name: str, suffix: str) -> bool:
    return name.endswith(suffix) and (name == suffix or name[-len(suffix) - 1] == ".")
