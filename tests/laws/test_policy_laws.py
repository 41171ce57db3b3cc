"""Property tests of network policy.

Incrementally updated tables equal recomputed ones, and give the same verdicts as a direct evaluation of the policies.
Every intermediate step of an update keeps enforcing the old policy for containers that still have it.
"""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from core.kernel.policy_objects import ANY_PROTOCOL, NO_SET, AddressClass, BlockClass, verdict
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.external_egress import outside_rules
from core.policy.model import (
    NAMESPACE_LABEL,
    TCP,
    UDP,
    Action,
    Block,
    Operator,
    Policy,
    Ports,
    Requirement,
    Rule,
    Selector,
    Tier,
    Workloads,
    evaluate,
    names_port,
    order,
)
from core.policy.parse_network_policy import fail_closed_policy_of, policy_of
from core.policy.strict_reader import PolicyError
from core.types import Subnet, address_of, address_text, is_v4, subnet_of

NETWORK = (subnet_of("10.32.0.0/16"), subnet_of("fd00::/64"))
NAMESPACES, KEYS, VALUES = ("shop", "test"), ("app", "tier"), ("web", "db")
ADDRESSES = tuple(map(address_of, ("10.32.0.1", "10.32.0.2", "10.32.1.1", "fd00::1", "fd00::2")))
OUTSIDE = tuple(map(address_of, ("192.0.2.1", "192.0.2.200", "2001:db8::1")))
CONTAINERS = tuple(("host", name) for name in "abc")

requirements = st.builds(
    Requirement,
    key=st.sampled_from(KEYS),
    operator=st.sampled_from((Operator.IN.value, Operator.NOT_IN.value)),
    values=st.lists(st.sampled_from(VALUES), min_size=1, max_size=2, unique=True).map(
        lambda items: tuple(sorted(items))
    ),
) | st.builds(Requirement, st.sampled_from(KEYS), st.sampled_from((Operator.EXISTS.value, Operator.ABSENT.value)))
selectors = st.builds(Selector, st.lists(requirements, max_size=2, unique=True).map(lambda items: tuple(sorted(items))))
named_namespaces = st.sampled_from(NAMESPACES).map(
    lambda name: Selector((Requirement(NAMESPACE_LABEL, "In", (name,)),))
)
workloads = st.builds(Workloads, named_namespaces | selectors, selectors)
blocks = st.builds(
    Block,
    st.sampled_from(tuple(map(subnet_of, ("10.32.0.0/16", "0.0.0.0/0", "192.0.2.0/24", "fd00::/64", "10.32.0.1/32")))),
) | st.sampled_from(
    (
        Block(subnet_of("0.0.0.0/0"), (subnet_of("10.32.0.0/24"), subnet_of("192.0.2.128/25"))),
        Block(subnet_of("::/0"), (subnet_of("2001:db8::/32"),)),
    )
)
ports = st.sampled_from(
    (Ports(TCP), Ports(UDP, 53, 53), Ports(TCP, 80, 90), Ports(TCP, 81, 65_535), Ports(TCP, name="http"))
) | st.just(Ports(ANY_PROTOCOL, name="http"))


def rules(actions: tuple[Action, ...]) -> st.SearchStrategy[tuple[Rule, ...] | None]:
    single_rule = st.builds(
        Rule,
        action=st.sampled_from(actions),
        peers=st.none() | st.lists(workloads | blocks, min_size=1, max_size=2).map(tuple),
        ports=st.lists(ports, max_size=2).map(tuple),
    )
    return st.none() | st.lists(single_rule, max_size=3).map(tuple)


network_policies = st.builds(
    Policy,
    tier=st.just(Tier.NAMESPACE),
    namespace=st.sampled_from(NAMESPACES),
    name=st.sampled_from("pq"),
    subject=st.builds(Workloads, named_namespaces, selectors),
    ingress=rules((Action.ACCEPT,)),
    egress=rules((Action.ACCEPT,)),
)
cluster_policies = st.builds(
    Policy,
    tier=st.sampled_from((Tier.ADMIN, Tier.BASELINE)),
    namespace=st.just(""),
    name=st.sampled_from("pq"),
    subject=workloads,
    ingress=rules(tuple(Action)),
    egress=rules(tuple(Action)),
    priority=st.integers(0, 1),
)
labels = st.dictionaries(st.sampled_from(KEYS), st.sampled_from(VALUES)).map(lambda items: tuple(sorted(items.items())))
containers = st.builds(
    Workload,
    namespace=st.sampled_from((*NAMESPACES, None)),
    labels=labels,
    ports=st.sampled_from(((), (("http", TCP, 80),), (("http", TCP, 8080), ("http", UDP, 80)))),
    addresses=st.lists(st.sampled_from(ADDRESSES), max_size=2, unique=True).map(lambda items: tuple(sorted(items))),
)
policies_in_force = st.lists(cluster_policies, min_size=1, max_size=3)
changes = st.lists(
    st.tuples(st.just("policy"), st.sampled_from("12345"), st.none() | network_policies | cluster_policies)
    | st.tuples(st.just("container"), st.sampled_from(CONTAINERS), st.none() | containers)
    | st.tuples(st.just("namespace"), st.sampled_from(NAMESPACES), labels.map(dict))
    | st.just(("refresh", "", None)),
    min_size=1,
    max_size=12,
)


def apply_change(tables: Tables, what: str, key: object, value: object) -> None:
    match what:
        case "policy":
            # A policy's key follows from its name, so two policies never have the same.
            tables.set_policy(key, value and replace(value, name=f"{value.name}{key}"))
        case "container":
            tables.set_workload(key, value, is_local=True)
        case "elsewhere":
            tables.set_workload(key, value)
        case "namespace":
            tables.set_namespace(key, value)
        case "refresh":
            tables.refresh()


def build_tables(updates: list) -> Tables:
    tables = Tables(NETWORK)
    for change in updates:
        apply_change(tables, *change)
    tables.refresh()
    return tables


def class_at(tables: Tables, address: int) -> int:
    """Look up the class of an address as the eBPF programs do."""
    address_classes = [item for item in tables.entries.values() if isinstance(item, AddressClass)]
    exact = next((item.class_id for item in address_classes if address_of(item.address) == address), None)
    if exact is not None:
        return exact
    block_classes = [
        (subnet_of(item.cidr), item.class_id) for item in tables.entries.values() if isinstance(item, BlockClass)
    ]
    # 0.0.0.0/0 is contained in ::/0 but has the same prefix length, so blocks are compared by size.
    matching = [(subnet.size, class_id) for subnet, class_id in block_classes if address in subnet]
    return min(matching)[1] if matching else 0


@given(changes)
def test_incrementally_updated_tables_equal_rebuilt_tables(updates):
    incremental = build_tables(updates)
    last = {(what, key): value for what, key, value in updates if what != "refresh"}
    rebuilt = build_tables([(what, key, value) for (what, key), value in last.items() if value])
    assert incremental.entries == rebuilt.entries
    assert all(incremental.sets_of(container) == rebuilt.sets_of(container) for container in CONTAINERS)


@given(changes, changes)
def test_applying_a_table_diff_yields_the_new_tables(first, second):
    tables = build_tables(first)
    kernel = {item.key: item for item in tables.take_change().written}
    for change in second:
        apply_change(tables, *change)
    tables.refresh()
    change = tables.take_change()
    kernel.update((item.key, item) for item in change.written)
    assert [kernel.pop(item.key) for item in change.removed] == list(change.removed)
    assert kernel == tables.entries


@given(changes)
def test_table_verdicts_match_direct_policy_evaluation(updates):
    tables = build_tables(updates)
    known = tables.classes.workloads
    assigned = [address for workload in known.values() for address in workload.addresses]
    remotes = [
        (address, workload)
        for workload in known.values()
        for address in workload.addresses
        if assigned.count(address) == 1
    ]
    remotes += [(address, Workload(None)) for address in OUTSIDE]
    for container, own in known.items():
        sets = tables.sets_of(container)
        for address, other in remotes:
            for protocol, port in ((TCP, 80), (TCP, 8080), (UDP, 53), (UDP, 80), (1, 0)):
                for is_into, set_id in ((True, sets.into), (False, sets.out_of)):
                    actual = verdict(tables.entries, set_id, class_at(tables, address), protocol, port)
                    destination = own if is_into else other
                    expected = evaluate_directly(
                        tables, own, (address, other), (protocol, port, destination.ports), is_into=is_into
                    )
                    assert actual == expected, (container, address, protocol, port, is_into)


@given(changes)
def test_egress_firewall_rules_match_table_verdicts_for_external_addresses(updates):
    tables = build_tables(updates)
    for container in CONTAINERS:
        set_id = tables.sets_of(container).out_of
        for address in OUTSIDE if set_id != NO_SET else ():
            for protocol, port in ((TCP, 80), (TCP, 8080), (UDP, 53), (1, 0)):
                matching_rule = next(
                    (
                        rule
                        for rule in outside_rules(tables, set_id).rules
                        if rule_matches(rule, address, protocol, port)
                    ),
                    None,
                )
                expected = verdict(tables.entries, set_id, class_at(tables, address), protocol, port)
                assert (matching_rule is not None and matching_rule.is_allowed) == expected, (
                    container,
                    address,
                    protocol,
                    port,
                )


def rule_matches(rule, address: int, protocol: int, port: int) -> bool:
    """Return whether an nftables rule matches a packet."""
    has_port = rule.protocol == ANY_PROTOCOL or (
        rule.protocol == protocol and rule.first_port <= port <= rule.last_port
    )
    return is_in(address, Block(subnet_of(rule.cidr))) and has_port


def is_in(address: int, block: Block) -> bool:
    """Return whether an IP block matches an address. Numerically, IPv4 addresses lie within `::/0`."""
    return block.has(Subnet(address, 32 if is_v4(address) else 128))


def evaluate_directly(tables, own, remote, destination, *, is_into) -> bool:
    """Evaluate the policies directly, without class or set IDs."""
    address, other = remote
    protocol, port, named_ports = destination

    def matches_peer(peer) -> bool:
        if isinstance(peer, Block):
            return is_in(address, peer)
        return other.namespace is not None and peer.selects(
            tables.classes.labels_of(other.namespace), dict(other.labels)
        )

    def matches(rule) -> bool:
        has_peer = rule.peers is None or any(map(matches_peer, rule.peers))
        return has_peer and (
            not rule.ports or any(names_port(entry, protocol, port, named_ports) for entry in rule.ports)
        )

    if own.namespace is None:
        return True
    namespace_labels = tables.classes.labels_of(own.namespace)
    selecting = [
        policy for policy in tables.policies.values() if policy.subject.selects(namespace_labels, dict(own.labels))
    ]
    return evaluate(sorted(selecting, key=order), is_into=is_into, matches=matches).is_allowed


@given(
    changes, st.lists(st.tuples(st.sampled_from("12345"), st.none() | network_policies | cluster_policies), max_size=4)
)
def test_old_policy_stays_enforced_at_every_step_of_an_update(updates, policies):
    """While the kernel still has the old set of a container, the old policy holds after every write."""
    tables = build_tables(updates)
    kernel = {item.key: item for item in tables.take_change().written}
    held = [set_id for key in CONTAINERS for set_id in (tables.sets_of(key).into, tables.sets_of(key).out_of)]
    addresses = [address for workload in tables.classes.workloads.values() for address in workload.addresses]
    before = decisions(kernel, held, addresses)
    tables.hold(held)
    for key, policy in policies:
        tables.set_policy(key, policy)
    tables.refresh()
    change = tables.take_change()
    for item in change.written:
        kernel[item.key] = item
        assert decisions(kernel, held, addresses) == before
    for item in change.removed:
        del kernel[item.key]
        assert decisions(kernel, held, addresses) == before


def decisions(kernel, held, addresses) -> list[bool]:
    classes = (kernel[("address", item.address)].class_id for item in map(_address_class, addresses))
    return [
        verdict(kernel, set_id, class_id, protocol, port)
        for class_id in classes
        for set_id in held
        if set_id != NO_SET
        for protocol, port in ((TCP, 80), (TCP, 443), (UDP, 53), (1, 0))
    ]


def _address_class(address: int) -> AddressClass:
    return AddressClass(address_text(address), 0)


documents = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=4) | st.sampled_from(("TCP", "In", "Admin", "Deny")),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                (
                    *("podSelector", "ingress", "egress", "from", "to", "ports", "port", "tier", "priority"),
                    *("subject", "action", "pods", "networks", "protocols", "tcp"),
                )
            ),
            inner,
            max_size=4,
        )
    ),
    max_leaves=12,
)


@given(st.sampled_from(("NetworkPolicy", "ClusterNetworkPolicy")), documents)
def test_any_document_parses_or_is_rejected_with_a_fail_closed_fallback(kind, spec):
    versions = {"NetworkPolicy": "networking.k8s.io/v1", "ClusterNetworkPolicy": "policy.networking.k8s.io/v1alpha2"}
    document = {"kind": kind, "apiVersion": versions[kind], "metadata": {"name": "p"}, "spec": spec}
    try:
        policy = policy_of(document)
    except PolicyError:
        assert fail_closed_policy_of(document).problem
    else:
        assert fail_closed_policy_of(document) == policy
        assert not policy.problem


@given(changes, containers, policies_in_force)
def test_unknown_container_is_allowed_no_more_than_with_any_known_identity(updates, container, policies):
    """The address is in the overlay, but this host has not yet learned which container has it."""
    address = address_of("10.32.2.2")
    updates = [*updates, *(("policy", str(number), policy) for number, policy in enumerate(policies))]
    unknown = build_tables(updates)
    known = build_tables([*updates, ("elsewhere", ("far", "d"), replace(container, addresses=(address,)))])
    for local in CONTAINERS:
        for protocol, port in ((TCP, 80), (TCP, 8080), (UDP, 53), (UDP, 80), (1, 0)):
            for direction in ("into", "out_of"):
                before, after = (
                    verdict(
                        tables.entries,
                        getattr(tables.sets_of(local), direction),
                        class_at(tables, address),
                        protocol,
                        port,
                    )
                    for tables in (unknown, known)
                )
                assert after or not before, (local, direction, protocol, port)
