"""Tests network policy enforcement on one host: the kernel operations, their order, and the behaviour on failure."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from core.effects import Effect, Execute
from core.events import (
    AttachRequested,
    ClusterNode,
    ContainerGone,
    NodesListed,
    PoliciesListed,
    PolicyDropsExplain,
    PolicyExplain,
    PolicyRemove,
    PolicySet,
    SetWorkload,
)
from core.facts.keys import attachment_key, node_key, policy_key, underlay_key, workload_key
from core.facts.types import AttachmentRecord, NodeRecord, PolicyRecord, UnderlayRecord, WorkloadRecord, gone, put
from core.kernel.objects import ContainerVeth, Op, Refused, RetryLater, Verb
from core.kernel.policy_objects import (
    ANY_CLASS,
    NO_SET,
    EgressFirewall,
    PolicyChange,
    PolicyDrop,
    PolicyPort,
    PolicyRule,
    SetId,
    verdict,
)
from core.kernel.reconciler import SWEEP_TIMER
from core.policy import registry
from crdt.fact import Delta, Origin
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import LOW, ME

OTHER = Origin(LOW, 1)
TCP = 6


def policy(name: str, spec: dict, namespace: str = "default") -> str:
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1"}
    return json.dumps({**head, "metadata": {"name": name, "namespace": namespace}, "spec": spec})


CLOSED = policy("closed", {"podSelector": {}})
WEB_FROM_API = policy(
    "web-from-api",
    {
        "podSelector": {"matchLabels": {"app": "web"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "api"}}}], "ports": [{"port": 80}]}],
    },
)
NO_WAY_OUT = policy("no-way-out", {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]})


class Town(BusyHost):
    """A host that enforces policies and can learn of remote containers."""

    def runs_as(self, container: str, *labels: str) -> str:
        self.says(SetWorkload(container, "default", container, container, labels))
        return self.runs(container)

    def hears_of(self, container: str, address: str, *labels: str) -> None:
        record = AttachmentRecord("02:00:00:00:00:aa", (f"{address}/24",), "/run/netns/x", False, "attach", 0)
        workload = WorkloadRecord("default", container, container, labels, (), 0)
        self.hears(OTHER, [put(workload_key(container), workload), put(attachment_key(container, "ethwe"), record)])

    def applies(self, *documents: str) -> str:
        return self.says(PolicySet(documents, "anna"))

    def port(self, container: str) -> PolicyPort | None:
        found = (item for item in self.kernel.observe() if isinstance(item, PolicyPort))
        return next((item for item in found if item.container == container), None)

    def lets_in(self, container: str, source: str, port: int) -> bool:
        """Return whether the kernel allows a TCP packet from an address to a local container."""
        at = self.port(container)
        entry = self.kernel.policy.get(("address", source))
        return at is None or verdict(self.kernel.policy, at.into, entry.class_id if entry else 0, TCP, port)


class SlowTown(Town):
    """A host whose kernel can delay every operation except updates of the policy tables."""

    is_slow = False

    def __init__(self) -> None:
        self.late: list[Effect] = []
        super().__init__()

    def carry_out(self, effect: Effect) -> None:
        if self.is_slow and isinstance(effect, Execute) and not isinstance(effect.ops[0].object, PolicyChange):
            self.late.append(effect)
        else:
            super().carry_out(effect)

    def goes_on(self) -> None:
        self.is_slow = False
        self.take(self.late)
        self.settle()


def journal_of(town: Town) -> tuple[Delta, ...]:
    store = town.book.replica.store
    return tuple(store.delta_for(origin, 0) for origin in store.origins())


def restarted(town: Town, journal: tuple[Delta, ...] = ()) -> Town:
    """Return the same host with a new agent, started from the given journal or else the current one."""
    again = object.__new__(Town)
    Driven.__init__(again, town.book.replica.mesh._context.config, journal or journal_of(town), town.kernel, 1_000)
    return again


def steps_between(done: list[Op], before: SetId, after: SetId) -> list[str]:
    """Return the order in which rules and interfaces were switched from one policy set to the other."""
    found = []
    for item in (op.object for op in done):
        if isinstance(item, PolicyPort) and item.into == after:
            found.append("interface")
        elif isinstance(item, PolicyChange):
            found += ["new rules"] * any(getattr(one, "set_id", 0) == after for one in item.written)
            found += ["no old rules"] * any(getattr(one, "set_id", 0) == before for one in item.removed)
    return found


def test_no_policy_state_is_installed_without_policies():
    town = Town()
    town.runs_as("c2", "app=web")
    assert town.port("c2") is None
    assert not town.kernel.policy


def test_policy_applies_to_existing_and_new_containers():
    town = Town()
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=api")
    assert town.applies(WEB_FROM_API) == ""
    town.runs_as("c3", "app=web")
    for container in ("c2", "c3"):
        assert town.lets_in(container, "10.32.0.77", 80)
        assert not town.lets_in(container, "10.32.0.77", 81)
        assert not town.lets_in(container, "10.32.0.99", 80)
    assert town.port("c1").into == NO_SET


def test_policy_applies_to_a_container_whose_interface_is_being_created():
    town = SlowTown()
    town.applies(NO_WAY_OUT)
    town.is_slow = True
    town.runs_as("c2", "app=web")
    town.applies(CLOSED)
    town.goes_on()
    assert town.port("c2").into != NO_SET
    assert not town.lets_in("c2", "10.32.0.99", 80)


def test_label_change_of_a_remote_container_takes_effect_immediately():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(WEB_FROM_API)
    town.hears_of("far", "10.32.0.77", "app=other")
    assert not town.lets_in("c2", "10.32.0.77", 80)
    town.hears_of("far", "10.32.0.77", "app=api")
    assert town.lets_in("c2", "10.32.0.77", 80)


def test_removing_all_policies_removes_policy_ports_and_rules():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(CLOSED, WEB_FROM_API)
    assert not town.lets_in("c2", "10.32.0.99", 80)
    town.says(PolicyRemove(("closed", "default/web-from-api"), "anna"))
    town.settle()
    assert town.port("c2") is None
    assert not [item for item in town.kernel.policy.values() if item.key[0] == "rule"]


def test_each_policy_port_lists_only_the_addresses_of_its_interface():
    town = Town()
    town.runs_as("c2", "app=web")
    town.asks(lambda request: AttachRequested(request, "c2", "eth1", "/run/netns/c2", ("10.32.0.99/24",), True, ()))
    town.applies(CLOSED)
    ports = [item for item in town.kernel.observe() if isinstance(item, PolicyPort) and item.container == "c2"]
    assert [port.ifname for port in ports] == ["eth1", "ethwe"]
    assert len({address for port in ports for address in port.addresses}) == len(ports)
    assert [len(port.addresses) for port in ports] == [1, 1]


def test_interface_comes_up_only_after_its_policy_is_installed():
    town = Town()
    town.applies(CLOSED)
    done: list[str] = []
    town.kernel.fail = lambda op: done.append(op.object.key[0])
    town.runs_as("c2", "app=web")
    assert done.index("endpoint") < done.index("policy") < done.index("up")
    assert done.index("policy-tables") < done.index("policy")


def test_interface_stays_down_if_its_policy_cannot_be_installed():
    town = Town()
    town.applies(CLOSED)

    def fail(op: Op) -> Refused | None:
        return Refused("no room", "make some") if isinstance(op.object, PolicyPort) else None

    town.kernel.fail = fail
    assert town.runs_as("c2").startswith("no: no room")
    assert not [item for item in town.kernel.observe() if item.key[:2] == ("up", "c2")]


def test_failed_table_write_fails_closed_and_is_retried():
    town = Town()
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=api")
    town.kernel.fail = lambda op: RetryLater(1, "no memory") if isinstance(op.object, PolicyChange) else None
    town.applies(WEB_FROM_API)
    assert not town.lets_in("c2", "10.32.0.77", 80)
    assert town.book.replica.policy.problem == "no memory"
    town.kernel.fail = None
    town.settle()
    assert town.lets_in("c2", "10.32.0.77", 80)
    assert not town.book.replica.policy.problem


def test_egress_firewall_is_installed_and_removed_with_its_container():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(NO_WAY_OUT)
    gates = [item for item in town.kernel.observe() if isinstance(item, EgressFirewall)]
    address = town.port("c2").addresses[0]
    assert [source for gate in gates for source, _ in gate.sources] == [address]
    town.take(town.book.happens(ContainerGone("c2", is_removed=True)))
    town.settle()
    assert not [item for item in town.kernel.observe() if isinstance(item, EgressFirewall)]


def test_one_invalid_policy_rejects_the_whole_batch():
    town = Town()
    wrong = policy("wrong", {"podSelector": {}, "ingress": [{"form": []}]})
    assert "unknown field 'form'" in town.applies(CLOSED, wrong)
    assert not town.book.replica.policy.registry.known


def test_policy_outlives_its_deleted_fact_until_a_newer_revision_removes_it():
    town = Town()
    town.runs_as("c2", "app=web")
    key = policy_key("default", "closed")
    town.hears(OTHER, [put(key, PolicyRecord(5, CLOSED, "ben", 0))])
    assert not town.lets_in("c2", "10.32.0.99", 80)
    town.hears(OTHER, [gone(key, PolicyRecord)])
    assert not town.lets_in("c2", "10.32.0.99", 80)
    town.says(PolicyRemove(("closed",), "anna"))
    assert town.lets_in("c2", "10.32.0.99", 80)
    assert town.book.replica.facts.get(ME, key, PolicyRecord).revision == 6


def test_kubernetes_node_takes_policies_only_from_the_api_server():
    town = Town()
    town.runs_as("c2", "app=web")
    new = policy("new", {"podSelector": {}, "policyTypes": ["Ingress"], "tomorrow": 1})
    town.take(town.book.happens(PoliciesListed((new,), is_whole=True)))
    town.settle()
    assert not town.lets_in("c2", "10.32.0.99", 80), "what is not understood is closed"
    assert "kubectl" in town.applies(CLOSED)
    town.take(town.book.happens(PoliciesListed((), (policy_key("default", "new"),))))
    town.settle()
    assert town.lets_in("c2", "10.32.0.99", 80)


def test_agent_restart_does_not_rewrite_correct_policy_tables():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(WEB_FROM_API)
    before, objects = dict(town.kernel.policy), town.kernel.observe()
    done: list[Op] = []
    town.kernel.fail = done.append
    restarted(town)
    assert town.kernel.policy == before
    assert not [op for op in done if isinstance(op.object, PolicyPort | PolicyChange)]
    assert [item for item in objects if isinstance(item, PolicyPort)]


def test_restarted_agent_removes_rules_that_belong_to_no_policy():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(WEB_FROM_API)
    odd = PolicyRule(town.port("c2").into, ANY_CLASS, TCP, 81, 16, True)
    town.kernel.policy[odd.key] = odd
    assert town.lets_in("c2", "10.32.0.99", 81)
    restarted(town)
    assert not town.lets_in("c2", "10.32.0.99", 81)


def test_a_running_interface_that_cannot_be_repaired_gets_its_new_policies():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(WEB_FROM_API)
    before = town.port("c2").into
    (pair,) = (one for one in town.kernel.observe() if isinstance(one, ContainerVeth) and one.container == "c2")
    town.kernel.unplug(pair)
    town.kernel.fail = lambda op: Refused("no bridge", "make one") if isinstance(op.object, ContainerVeth) else None
    town.take(town.book.fires(SWEEP_TIMER))
    town.applies(CLOSED)
    assert town.port("c2").into not in (NO_SET, before)


def test_repair_installs_the_policy_before_reattaching_the_veth_in_place():
    town, done = Town(), list[Op]()
    town.applies(CLOSED)
    (pair,) = (one for one in town.kernel.observe() if isinstance(one, ContainerVeth))
    town.kernel.unplug(pair)
    town.kernel.lose(port := town.port("c1"))
    town.kernel.fail = done.append
    town.take(town.book.fires(SWEEP_TIMER))
    assert done == [Op(Verb.CREATE, port), Op(Verb.CHANGE, pair)]


@pytest.mark.parametrize(
    ("block", "comes_in", "is_reached"),
    [
        ({"cidr": "192.0.2.0/24"}, True, False),
        ({"cidr": "10.32.0.77/32"}, True, True),
        ({"cidr": "192.0.3.0/24"}, False, False),
        ({"cidr": "::/0"}, False, False),
        ({"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}, True, False),
        ({"cidr": "0.0.0.0/0", "except": ["192.0.2.7/32"]}, False, True),
    ],
)
@pytest.mark.parametrize("order", [1, -1])
def test_only_ingress_ip_blocks_match_a_host_by_its_underlay_addresses(
    block: dict, comes_in: bool, is_reached: bool, order: int
):
    town, peers = Town(), [{"ipBlock": block}]
    own = town.runs_as("c2").partition("/")[0]
    town.applies(CLOSED)
    town.hears_of("weave:expose", "10.32.0.77")
    record = UnderlayRecord(("192.0.2.7/24", "fd00::7/64"), 0, 1376)
    text = policy("hosts", {"podSelector": {}, "ingress": [{"from": peers}], "egress": [{"to": peers}]})
    for step in (lambda: town.hears(OTHER, [put(underlay_key(), record)]), lambda: town.applies(text))[::order]:
        step()
    assert town.lets_in("c2", "10.32.0.77", 80) == comes_in
    assert town.says(PolicyExplain("10.32.0.77", own, "80")).startswith("allowed") == comes_in
    host = town.kernel.policy["address", "10.32.0.77"].class_id
    assert verdict(town.kernel.policy, town.port("c2").out_of, host, TCP, 80) == is_reached


def test_old_rules_are_removed_only_after_interfaces_switch_to_new_ones():
    town = Town()
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=api")
    town.applies(WEB_FROM_API)
    before, done = town.port("c2").into, []
    town.kernel.fail = done.append
    town.applies(CLOSED, WEB_FROM_API.replace("80", "81"))
    assert steps_between(done, before, town.port("c2").into) == ["new rules", "interface", "no old rules"]


def test_previous_agents_rules_are_removed_only_after_interfaces_switch():
    town = Town()
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=api")
    town.applies(WEB_FROM_API)
    journal = journal_of(town)
    town.applies(WEB_FROM_API.replace("80", "81"))
    before, done = town.port("c2").into, []
    town.kernel.fail = done.append
    restarted(town, journal)
    assert steps_between(done, before, town.port("c2").into) == ["new rules", "interface", "no old rules"]


def test_rejected_table_update_is_reported_and_later_applied_in_full():
    town = Town()
    town.runs_as("c2", "app=web")
    town.kernel.fail = lambda op: Refused("no room", "make some") if isinstance(op.object, PolicyChange) else None
    town.applies(WEB_FROM_API)
    town.hears_of("far", "10.32.0.77", "app=api")
    assert not town.lets_in("c2", "10.32.0.77", 80)
    assert [(problem.what, problem.why) for problem in town.book.replica.reconciler.describe()] == [
        ("change policy-tables", "no room")
    ]
    town.kernel.fail = None
    town.book.passes(10_000)
    town.settle()
    assert town.kernel.policy == town.book.replica.policy.tables.entries
    assert town.lets_in("c2", "10.32.0.77", 80)
    assert not town.book.replica.reconciler.describe()


def test_applied_namespace_labels_are_matched_by_namespace_selectors():
    town = Town()
    town.runs_as("c2")
    team = json.dumps({"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": "a"}}})
    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "a"}}}]}]}
    town.hears_of("far", "10.32.0.77")
    town.applies(policy("team", spec))
    assert not town.lets_in("c2", "10.32.0.77", 80)
    town.applies(team)
    assert town.lets_in("c2", "10.32.0.77", 80)


def test_policy_explain_reports_the_verdict_and_the_deciding_rule():
    town = Town()
    why = lambda source, target, port="80": town.says(PolicyExplain(source, target, port))  # noqa: E731  # short
    assert why("x", "y") == "allowed: there is no network policy\n"
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=api")
    town.applies(WEB_FROM_API)
    assert why("far", "c2").splitlines() == [
        "allowed: default/far to default/c2 on 80/tcp",
        "  egress of default/far: not restricted by any policy",
        "  ingress of default/c2: default/web-from-api allows it, ingress rule 1",
        "    since 1970-01-01 00:00:00 UTC, by anna",
    ]
    denied = why("192.0.2.1", "default/c2", "81/udp")
    assert denied.startswith("denied: 192.0.2.1 to default/c2 on 81/udp\n")
    assert "default/web-from-api selects default/c2, and no rule of any policy allows it" in denied
    assert "no container named 'nobody'" in why("nobody", "c2")
    assert "is not a valid port" in why("far", "c2", "http")


def test_status_reports_how_many_hosts_enforce_the_current_policies():
    town = Town()
    town.runs_as("c2", "app=web")
    town.applies(WEB_FROM_API)

    def described() -> tuple[int, int, int]:
        status = town.book.replica.policy.describe()
        return status.enforcing, status.hosts, status.policies[0].containers

    assert described() == (0, 1, 1)
    town.take(town.book.fires("policy/report"))
    assert described() == (1, 1, 1)
    town.applies(CLOSED)
    assert described()[0] == 0


def test_dropped_packets_are_reported_with_container_and_policy_names():
    town = Town()
    town.runs_as("c2", "app=web")
    town.hears_of("far", "10.32.0.77", "app=other")
    town.applies(WEB_FROM_API)
    port = town.port("c2")
    drop = PolicyDrop(port.into, True, "10.32.0.77", port.addresses[0], TCP, 80, 3, 2_500)
    assert town.says(PolicyDropsExplain((drop, replace(drop, set_id=7, source="192.0.2.1", age_ms=0)))) == (
        "0 s ago: 192.0.2.1 to default/c2 on 80/tcp, 3 packets: denied by a policy that has since changed\n2 s ago: "
        "default/far to default/c2 on 80/tcp, 3 packets: ingress not allowed by default/web-from-api\n"
    )


def test_removal_records_for_api_server_policies_are_bounded(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 2)
    town = Town()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    town.take(town.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    town.take(town.book.happens(PoliciesListed((), is_whole=True)))
    for number in range(5):
        town.take(town.book.happens(PoliciesListed((policy(f"p{number}", {"podSelector": {}}),))))
        town.take(town.book.happens(PoliciesListed((), (policy_key("default", f"p{number}"),))))
    assert len(dict(town.book.replica.facts.of(ME, PolicyRecord))) == 2


def test_non_publishing_node_keeps_no_pending_copy_of_a_deleted_policy():
    town = Town()
    town.take(town.book.happens(PoliciesListed((CLOSED,), is_whole=True)))
    town.take(town.book.happens(PoliciesListed((), (policy_key("default", "closed"),))))
    assert not town.book.replica.policy.registry.has_pending_copies


def test_a_removed_policy_does_not_come_back_when_many_others_are_removed(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 1)
    town = Town()
    town.hears(OTHER, [put(policy_key("default", "closed"), PolicyRecord(1, CLOSED, "bob", 0))])
    town.says(PolicyRemove(("closed",), "anna"))
    for number in range(3):
        town.applies(policy(f"p{number}", {"podSelector": {}}))
        town.says(PolicyRemove((f"p{number}",), "anna"))
    assert not town.book.replica.policy.registry.known


def test_first_node_publishes_the_api_server_policies_as_facts():
    town = Town()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    town.take(town.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    town.take(town.book.happens(PoliciesListed((CLOSED, WEB_FROM_API), is_whole=True)))
    kept = dict(town.book.replica.facts.of(ME, PolicyRecord))
    assert list(kept) == ["policy/default/closed", "policy/default/web-from-api"]
    assert {record.author for record in kept.values()} == {"kubernetes"}
    town.take(town.book.happens(PoliciesListed((WEB_FROM_API,), is_whole=True)))
    assert town.book.replica.facts.get(ME, "policy/default/closed", PolicyRecord).document == ""


class TwoClusters(Town):
    """A node of cluster `a` that receives facts from a node of cluster `b`."""

    def __init__(self, *policies: str) -> None:
        super().__init__()
        node = ClusterNode("n1", "u1", ("10.0.0.1",))
        self.take(self.book.happens(NodesListed("a", "n1", 5, (node,), is_fresh=True)))
        self.take(self.book.happens(PoliciesListed(policies, is_whole=True)))
        self.settle()

    def hears_of_policy(self, text: str, revision: int = 1, **more: str) -> None:
        about = json.loads(text)["metadata"]
        record = PolicyRecord(revision, text, "kubernetes", 0, **more)
        self.hears(
            OTHER,
            [
                put(node_key(), NodeRecord("b", "n1", "u2", 3)),
                put(policy_key(about.get("namespace", about["name"]), about["name"] * ("namespace" in about)), record),
            ],
        )

    def own_policies(self) -> dict[str, PolicyRecord]:
        return dict(self.book.replica.facts.of(ME, PolicyRecord))


@pytest.mark.parametrize("more", [{}, {"cluster": "b"}], ids=["0.2.0", "today"])
def test_node_does_not_delete_the_policies_of_another_cluster(more: dict[str, str]) -> None:
    town = TwoClusters()
    town.hears_of_policy(CLOSED, **more)
    town.take(town.book.happens(PoliciesListed((WEB_FROM_API,), is_whole=True)))
    assert list(town.own_policies()) == ["policy/default/web-from-api"]
    assert {record.cluster for record in town.own_policies().values()} == {"a"}


def test_policies_with_the_same_name_coexist_in_two_clusters() -> None:
    town = TwoClusters(CLOSED)
    town.hears_of_policy(policy("closed", {"podSelector": {"matchLabels": {"app": "b"}}}), 7, cluster="b")
    assert town.own_policies()["policy/default/closed"].document
    town.runs_as("c2", "app=a")
    assert not town.lets_in("c2", "10.32.0.99", 80)
    status = town.book.replica.policy.describe()
    assert [(one.name, one.author, one.containers > 0) for one in status.policies] == [
        ("default/closed", "kubernetes a", True),
        ("default/closed", "kubernetes b", False),
    ]


def test_selectors_match_another_cluster_only_through_the_cluster_label() -> None:
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "api"}}}]}]}
    town = TwoClusters(policy("api", spec))
    town.runs_as("c2")
    town.hears_of("api", "10.32.0.77", "app=api")
    assert town.lets_in("c2", "10.32.0.77", 80), "its host is in no cluster"
    town.hears_of_policy(CLOSED, cluster="b")
    assert not town.lets_in("c2", "10.32.0.77", 80)
    named = {"matchLabels": {"weavenet/cluster": "b"}}
    spec["ingress"][0]["from"][0]["namespaceSelector"] = named
    town.take(town.book.happens(PoliciesListed((policy("api", spec),))))
    town.settle()
    assert town.lets_in("c2", "10.32.0.77", 80)


def test_namespace_labels_are_not_overridden_by_another_cluster() -> None:
    def space(team: str) -> str:
        return json.dumps({"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": team}}})

    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "x"}}}]}]}
    town = TwoClusters(space("x"), policy("team", spec))
    town.runs_as("c2")
    town.runs_as("c3")
    (near,) = town.port("c3").addresses
    assert town.lets_in("c2", near, 80)
    town.hears_of_policy(space("y"), 9, cluster="b")
    assert town.lets_in("c2", near, 80)


def test_non_kubernetes_host_enforces_a_large_policy_from_a_cluster() -> None:
    blocks = [{"ipBlock": {"cidr": f"10.32.{number % 256}.{number // 256}/32"}} for number in range(2_000)]
    spec = {"podSelector": {}, "ingress": [{"from": blocks}, {"from": [{"ipBlock": {"cidr": "10.32.0.99/32"}}]}]}
    node = TwoClusters(policy("large", spec))
    (record,) = node.own_policies().values()
    town = Town()
    town.runs_as("c2")
    town.hears_of("far", "10.32.0.99")
    town.hears_of("other", "10.33.0.99")
    town.hears(OTHER, [put(policy_key("default", "large"), record)])
    assert town.lets_in("c2", "10.32.0.99", 80)
    assert not town.lets_in("c2", "10.33.0.99", 80)
    assert town.book.replica.policy.registry.digest == node.book.replica.policy.registry.digest
