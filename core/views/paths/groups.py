"""Groups the containers that some policies cannot tell apart, so that one verdict holds for a pair of groups.

Labels count only as far as the policies name them, because Compose gives each container labels of its own.
"""

from bisect import bisect_right
from collections.abc import Collection, Hashable, Iterable, Sequence

from core.policy.model import Policy, Workloads
from core.policy.outside import block_edges
from core.views.paths.known_containers import KnownContainer
from core.views.paths.paths import Paths

Group = list[KnownContainer]


def grouped(states: Sequence[Paths], affected: Collection[KnownContainer], directions: Collection[bool]) -> list[Group]:
    """Group the affected containers, and separately their neighbours. A sidecar counts as its owner."""
    namespaces = {workload.namespace for workload in map(states[0].workload, affected) if workload}

    def matters(policy: Policy) -> bool:
        # The other end's policies can hide a change.
        is_opposite = any(policy.rules(is_into=not is_into) is not None for is_into in directions)
        return is_opposite or not policy.namespace or policy.namespace in namespaces

    policies = (policy for state in states for policy in state.snapshot.policy.tables.policies.values())
    traits = _Traits(list(filter(matters, policies)), states)
    links = {link for container in affected for link in container.links}
    groups: dict[Hashable, Group] = {}
    for container in states[0].containers:
        own_links = container.links
        if not links.isdisjoint(own_links) and container.is_container and not container.owner:
            groups.setdefault((container in affected, *own_links, traits.of(container)), []).append(container)
    # All hosts print the same report.
    return sorted(groups.values(), key=lambda group: min((it.name, it.peer) for it in group))


class _Traits:
    def __init__(self, policies: Collection[Policy], states: Sequence[Paths]) -> None:
        rules = [rule for policy in policies for rule in (*(policy.ingress or ()), *(policy.egress or ()))]
        peers = (*(policy.subject for policy in policies), *(peer for rule in rules for peer in rule.peers or ()))
        selectors = (part for it in peers if isinstance(it, Workloads) for part in (it.namespaces, it.containers))
        terms = [term for selector in selectors for term in selector.requirements]
        self._keys = {term.key for term in terms}
        self._labels = {(term.key, value) for term in terms for value in term.values}
        self._edges, self._states = block_edges(rules), states
        self._namespaces: dict[tuple[str, str], Hashable] = {}

    def of(self, container: KnownContainer) -> Hashable:
        """Return everything about a container, apart from its links, on which a verdict of `Paths` depends."""
        record, workload = container.record, self._states[0].workload(container)
        traits: list[Hashable] = []
        if self._edges:
            traits += (bisect_right(self._edges, cidr.address) for cidr in container.all_cidrs)
        if record:
            networks = (text.partition(" ")[0] for text in record.other_networks)
            traits += ((name, name in record.bridges) for name in networks)
            traits += (record.default_route, record.is_internal, record.exposed, bool(container.endpoints))
        if workload:
            traits.append(self._namespace_labels(workload.namespace or "", workload.cluster))
            traits += (self._named(workload.labels), workload.ports, workload.cluster)
        return tuple(traits)

    def _namespace_labels(self, namespace: str, cluster: str) -> Hashable:
        key = (namespace, cluster)
        if key not in self._namespaces:
            classes = (state.snapshot.policy.tables.classes for state in self._states)
            self._namespaces[key] = tuple(self._named(it.labels_of(*key).items()) for it in classes)
        return self._namespaces[key]

    def _named(self, labels: Iterable[tuple[str, str]]) -> Hashable:
        """Keep the keys that a policy names, each with its value only if a policy names that too."""
        return tuple(label if label in self._labels else label[0] for label in labels if label[0] in self._keys)
