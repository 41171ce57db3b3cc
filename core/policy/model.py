"""The common model of NetworkPolicy and ClusterNetworkPolicy, and its reference evaluation.

`core/policy/parse_network_policy.py` builds it from Kubernetes objects, and `core/policy/compiler.py` compiles it for
the kernel. Policies compare by content, regardless of their source text.

A packet must be allowed by the sender's egress policies and the receiver's ingress policies. In each direction,
`evaluate` goes through the policies that select the container, tier by tier:
1. `ADMIN`, by priority: the first matching rule decides. `PASS` skips to the next tier.
2. `NAMESPACE`, the NetworkPolicies: if there is any, the packet is allowed only if one of their rules matches.
3. `BASELINE`, like `ADMIN`.
4. If no tier has decided, the packet is allowed.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum

from core.kernel.policy_objects import ANY_PROTOCOL
from core.policy.digest import peer_digest
from core.types import Subnet

TCP, UDP, SCTP = 6, 17, 132
PROTOCOLS = {"TCP": TCP, "UDP": UDP, "SCTP": SCTP}
"""Protocols whose ports policies can name."""
NAMESPACE_LABEL = "kubernetes.io/metadata.name"
"""Every namespace has its name as this label. Kubernetes writes it since 1.22; here it is always there."""
CLUSTER_LABEL = "weavenet/cluster"
"""Every namespace has the identity of its Kubernetes cluster as this label; empty outside of clusters."""


class Tier(IntEnum):
    """In ascending order of evaluation."""

    ADMIN = 1
    NAMESPACE = 2
    """NetworkPolicy."""
    BASELINE = 3


class Action(Enum):
    """What a rule does with a packet that it matches."""

    ACCEPT = "Accept"
    DENY = "Deny"
    PASS = "Pass"


class Operator(Enum):
    """How a label is compared."""

    IN = "In"
    NOT_IN = "NotIn"
    EXISTS = "Exists"
    ABSENT = "DoesNotExist"


@dataclass(frozen=True, slots=True, order=True)
class Requirement:
    """A selector's condition on one label."""

    key: str
    operator: str
    """Value of an `Operator`."""
    values: tuple[str, ...] = ()
    """Ascending."""

    def is_met(self, labels: Mapping[str, str]) -> bool:
        """Return whether these labels satisfy the condition. A missing label satisfies `NotIn`."""
        value = labels.get(self.key)
        match Operator(self.operator):
            case Operator.IN:
                return value is not None and value in self.values
            case Operator.NOT_IN:
                return value is None or value not in self.values
            case Operator.EXISTS:
                return value is not None
            case Operator.ABSENT:
                return value is None


@dataclass(frozen=True, slots=True)
class Selector:
    """A label selector. Without requirements it matches everything."""

    requirements: tuple[Requirement, ...] = ()
    """All must be met; ascending."""

    def selects(self, labels: Mapping[str, str]) -> bool:
        return all(requirement.is_met(labels) for requirement in self.requirements)


MATCH_ALL = Selector()


@dataclass(frozen=True, slots=True)
class Workloads:
    """Selects containers by their own labels and those of their namespace."""

    namespaces: Selector
    containers: Selector = MATCH_ALL

    def selects(self, namespace: Mapping[str, str], labels: Mapping[str, str]) -> bool:
        """Return whether a container matches. `namespace` holds the namespace's labels, including `NAMESPACE_LABEL`."""
        return self.namespaces.selects(namespace) and self.containers.selects(labels)


@dataclass(frozen=True, slots=True)
class Block:
    """An `ipBlock`: a CIDR with exceptions, which matches both containers and external addresses."""

    cidr: Subnet
    excepts: tuple[Subnet, ...] = ()
    """Ascending."""

    def has(self, subnet: Subnet) -> bool:
        """Return whether a whole subnet matches. A subnet that only partly overlaps an exception matches.

        `::/0` matches no IPv4 address, although it numerically contains the IPv4-mapped range.
        """
        if self.cidr.width != subnet.width or not (self.cidr.lo <= subnet.lo and subnet.hi <= self.cidr.hi):
            return False
        return not any(item.lo <= subnet.lo and subnet.hi <= item.hi for item in self.excepts)


Peer = Workloads | Block


@dataclass(frozen=True, slots=True)
class Ports:
    """A range of destination ports, or a named port of the receiving container."""

    protocol: int
    """IP protocol number; `ANY_PROTOCOL` only together with a name."""
    first: int = 0
    last: int = 65_535
    """Inclusive."""
    name: str = ""
    """If it is set, `first` and `last` are ignored."""


@dataclass(frozen=True, slots=True)
class Rule:
    """Matches packets by their remote peer and destination port."""

    action: Action
    peers: tuple[Peer, ...] | None
    """Any of them matches; None matches every peer."""
    ports: tuple[Ports, ...] = ()
    """Any of them; empty for every packet, also of protocols without ports."""
    name: str = ""
    """For display: `ingress rule 2`, or the name that its author gave it."""
    peer_digests: frozenset[int] = field(init=False, repr=False, compare=False)
    """The hashes of its peers, precomputed because thousands of peers may be compared with every class."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "peer_digests", frozenset(map(peer_digest, self.peers or ())))


@dataclass(frozen=True, slots=True)
class Policy:
    """The content of one policy, without its revision and author."""

    tier: Tier
    namespace: str
    """Empty for a ClusterNetworkPolicy."""
    name: str
    subject: Workloads
    """The containers to which it applies."""
    ingress: tuple[Rule, ...] | None
    """None if the policy does not cover this direction."""
    egress: tuple[Rule, ...] | None
    priority: int = 0
    """Lower values are evaluated first. Ties are broken by name."""
    problem: str = ""
    """Why it cannot be enforced as written; empty if it can. Unenforceable parts fail closed."""
    cluster: str = ""
    """The ID of the Kubernetes cluster that it comes from; empty if a user applied it."""

    @property
    def title(self) -> str:
        """The display name: `namespace/name`, or the name alone."""
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    def rules(self, *, is_into: bool) -> tuple[Rule, ...] | None:
        """Return the rules for one direction; None if the policy does not cover it."""
        return self.ingress if is_into else self.egress


def order(policy: Policy) -> tuple[int, int, str, str, str]:
    """Return the sort key for the order of evaluation."""
    return (policy.tier, policy.priority, policy.namespace, policy.name, policy.cluster)


def policy_within(policy: Policy, cluster: str) -> Policy:
    """Return a policy whose selectors are restricted so that they do not match containers of other clusters.

    They still match containers on hosts outside any cluster. A rule can match another cluster by selecting
    `CLUSTER_LABEL` explicitly.
    """
    if not cluster:
        return policy
    own = Requirement(CLUSTER_LABEL, Operator.IN.value, ("", cluster))

    def narrowed(some: Workloads) -> Workloads:
        return Workloads(Selector(tuple(sorted((*some.namespaces.requirements, own)))), some.containers)

    def peer(original: Peer) -> Peer:
        if isinstance(original, Block) or any(term.key == CLUSTER_LABEL for term in original.namespaces.requirements):
            return original
        return narrowed(original)

    def rules(original: tuple[Rule, ...] | None) -> tuple[Rule, ...] | None:
        return None if original is None else tuple(map(rule, original))

    def rule(original: Rule) -> Rule:
        return original if original.peers is None else replace(original, peers=tuple(map(peer, original.peers)))

    into, out_of = rules(policy.ingress), rules(policy.egress)
    return replace(policy, subject=narrowed(policy.subject), ingress=into, egress=out_of, cluster=cluster)


@dataclass(frozen=True, slots=True)
class Decision:
    """The verdict for a packet in one direction, and the policy and rule that produced it."""

    is_allowed: bool
    policy: Policy | None = None
    """None if no policy has decided."""
    rule: Rule | None = None
    """None if the policy isolates the container and none of its rules allows the packet."""


def evaluate(policies: Iterable[Policy], *, is_into: bool, matches: Callable[[Rule], bool]) -> Decision:
    """Return the verdict for a packet in one direction.

    `policies` are those that select the container, sorted by `order`. `matches` tests a rule against the packet.
    """
    passed = 0
    isolating: Policy | None = None
    for policy in policies:
        rules = policy.rules(is_into=is_into)
        if rules is None or policy.tier == passed:
            continue
        if isolating is not None and policy.tier != Tier.NAMESPACE:
            break
        if policy.tier == Tier.NAMESPACE:
            isolating = isolating or policy
        matching = next((rule for rule in rules if matches(rule)), None)
        if matching is not None and matching.action is not Action.PASS:
            return Decision(matching.action is Action.ACCEPT, policy, matching)
        if matching is not None:
            passed = policy.tier
    return Decision(True) if isolating is None else Decision(False, isolating)


def names_port(ports: Ports, protocol: int, port: int, named: Iterable[tuple[str, int, int]]) -> bool:
    """Return whether a range contains a port. `named` are the receiver's ports: name, protocol and number."""
    if ports.name:
        return any(
            (name, number) == (ports.name, port) and kind == protocol and ports.protocol in (kind, ANY_PROTOCOL)
            for name, kind, number in named
        )
    return ports.protocol == protocol and ports.first <= port <= ports.last
