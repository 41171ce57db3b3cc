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
)
from core.facts.keys import node_key, policy_key, underlay_key
from core.facts.types import NodeRecord, PolicyRecord, UnderlayRecord, gone, put
from core.kernel.objects import ContainerVeth, Op, Refused, RetryLater, Verb
from core.kernel.policy_objects import (
    ANY_CLASS,
    NO_SET,
    DropReason,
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
from crdt.fact import Delta
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import ME
from tests.unit.core.policy.policy_host import OTHER, TCP, WEB_FROM_API, PolicyHost, policy

CLOSED = policy("closed", {"podSelector": {}})
DENY_EGRESS = policy("no-way-out", {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]})


class SlowHost(PolicyHost):
    """A host whose kernel can delay every operation except updates of the policy tables."""

    is_slow = False

    def __init__(self) -> None:
        self.delayed: list[Effect] = []
        super().__init__()

    def run_effect(self, effect: Effect) -> None:
        if self.is_slow and isinstance(effect, Execute) and not isinstance(effect.ops[0].object, PolicyChange):
            self.delayed.append(effect)
        else:
            super().run_effect(effect)

    def resume(self) -> None:
        self.is_slow = False
        self.process(self.delayed)
        self.settle()


def journal_of(host: PolicyHost) -> tuple[Delta, ...]:
    store = host.book.replica.store
    return tuple(store.delta_for(origin, 0) for origin in store.origins())


def restarted(host: PolicyHost, journal: tuple[Delta, ...] = ()) -> PolicyHost:
    """Return the same host with a new agent, started from the given journal or else the current one."""
    new_host = object.__new__(PolicyHost)
    Driven.__init__(new_host, host.book.replica.mesh._context.config, journal or journal_of(host), host.kernel, 1_000)
    return new_host


def steps_between(ops_done: list[Op], before: SetId, after: SetId) -> list[str]:
    """Return the order in which rules and interfaces were switched from one policy set to the other."""
    steps = []
    for item in (op.object for op in ops_done):
        if isinstance(item, PolicyPort) and item.into == after:
            steps.append("interface")
        elif isinstance(item, PolicyChange):
            steps += ["new rules"] * any(getattr(entry, "set_id", 0) == after for entry in item.written)
            steps += ["no old rules"] * any(getattr(entry, "set_id", 0) == before for entry in item.removed)
    return steps


def test_no_policy_state_is_installed_without_policies():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    assert host.port("c2") is None
    assert not host.kernel.policy


def test_policy_applies_to_existing_and_new_containers():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    assert host.apply_policies(WEB_FROM_API) == ""
    host.attach_with_labels("c3", "app=web")
    for container in ("c2", "c3"):
        assert host.allows_ingress(container, "10.32.0.77", 80)
        assert not host.allows_ingress(container, "10.32.0.77", 81)
        assert not host.allows_ingress(container, "10.32.0.99", 80)
    assert host.port("c1").into == NO_SET


def test_policy_applies_to_a_container_whose_interface_is_being_created():
    host = SlowHost()
    host.apply_policies(DENY_EGRESS)
    host.is_slow = True
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(CLOSED)
    host.resume()
    assert host.port("c2").into != NO_SET
    assert not host.allows_ingress("c2", "10.32.0.99", 80)


def test_label_change_of_a_remote_container_takes_effect_immediately():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    host.learn_remote("far", "10.32.0.77", "app=other")
    assert not host.allows_ingress("c2", "10.32.0.77", 80)
    host.learn_remote("far", "10.32.0.77", "app=api")
    assert host.allows_ingress("c2", "10.32.0.77", 80)


def test_removing_all_policies_removes_policy_ports_and_rules():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(CLOSED, WEB_FROM_API)
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    host.run_command(PolicyRemove(("closed", "default/web-from-api"), "anna"))
    host.settle()
    assert host.port("c2") is None
    assert not [item for item in host.kernel.policy.values() if item.key[0] == "rule"]


def test_each_policy_port_lists_only_the_addresses_of_its_interface():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.send_request(
        lambda request: AttachRequested(request, "c2", "eth1", "/run/netns/c2", ("10.32.0.99/24",), True, ())
    )
    host.apply_policies(CLOSED)
    ports = [item for item in host.kernel.observe() if isinstance(item, PolicyPort) and item.container == "c2"]
    assert [port.ifname for port in ports] == ["eth1", "ethwe"]
    assert len({address for port in ports for address in port.addresses}) == len(ports)
    assert [len(port.addresses) for port in ports] == [1, 1]


def test_interface_comes_up_only_after_its_policy_is_installed():
    host = PolicyHost()
    host.apply_policies(CLOSED)
    ops_done: list[str] = []
    host.kernel.fail = lambda op: ops_done.append(op.object.key[0])
    host.attach_with_labels("c2", "app=web")
    assert ops_done.index("endpoint") < ops_done.index("policy") < ops_done.index("up")
    assert ops_done.index("policy-tables") < ops_done.index("policy")


def test_interface_stays_down_if_its_policy_cannot_be_installed():
    host = PolicyHost()
    host.apply_policies(CLOSED)

    def fail(op: Op) -> Refused | None:
        return Refused("no room", "make some") if isinstance(op.object, PolicyPort) else None

    host.kernel.fail = fail
    assert host.attach_with_labels("c2").startswith("no: no room")
    assert not [item for item in host.kernel.observe() if item.key[:2] == ("up", "c2")]


def test_failed_table_write_fails_closed_and_is_retried():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.kernel.fail = lambda op: RetryLater(1, "no memory") if isinstance(op.object, PolicyChange) else None
    host.apply_policies(WEB_FROM_API)
    assert not host.allows_ingress("c2", "10.32.0.77", 80)
    assert host.book.replica.policy.problem == "no memory"
    host.kernel.fail = None
    host.settle()
    assert host.allows_ingress("c2", "10.32.0.77", 80)
    assert not host.book.replica.policy.problem


def test_egress_firewall_is_installed_and_removed_with_its_container():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(DENY_EGRESS)
    firewalls = [item for item in host.kernel.observe() if isinstance(item, EgressFirewall)]
    address = host.port("c2").addresses[0]
    assert [source for firewall in firewalls for source, _ in firewall.sources] == [address]
    host.process(host.book.happens(ContainerGone("c2", is_removed=True)))
    host.settle()
    assert not [item for item in host.kernel.observe() if isinstance(item, EgressFirewall)]


def test_one_invalid_policy_rejects_the_whole_batch():
    host = PolicyHost()
    invalid = policy("wrong", {"podSelector": {}, "ingress": [{"form": []}]})
    assert "unknown field 'form'" in host.apply_policies(CLOSED, invalid)
    assert not host.book.replica.policy.registry.known


def test_policy_outlives_its_deleted_fact_until_a_newer_revision_removes_it():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    key = policy_key("default", "closed")
    host.hears(OTHER, [put(key, PolicyRecord(5, CLOSED, "ben", 0))])
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    host.hears(OTHER, [gone(key, PolicyRecord)])
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    host.run_command(PolicyRemove(("closed",), "anna"))
    assert host.allows_ingress("c2", "10.32.0.99", 80)
    assert host.book.replica.facts.get(ME, key, PolicyRecord).revision == 6


def test_kubernetes_node_takes_policies_only_from_the_api_server():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    new = policy("new", {"podSelector": {}, "policyTypes": ["Ingress"], "tomorrow": 1})
    host.process(host.book.happens(PoliciesListed((new,), is_full_sync=True)))
    host.settle()
    assert not host.allows_ingress("c2", "10.32.0.99", 80), "a policy with unknown fields fails closed"
    assert "kubectl" in host.apply_policies(CLOSED)
    host.process(host.book.happens(PoliciesListed((), (policy_key("default", "new"),))))
    host.settle()
    assert host.allows_ingress("c2", "10.32.0.99", 80)


def test_agent_restart_does_not_rewrite_correct_policy_tables():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    before, objects = dict(host.kernel.policy), host.kernel.observe()
    ops_done: list[Op] = []
    host.kernel.fail = ops_done.append
    restarted(host)
    assert host.kernel.policy == before
    assert not [op for op in ops_done if isinstance(op.object, PolicyPort | PolicyChange)]
    assert [item for item in objects if isinstance(item, PolicyPort)]


def test_restarted_agent_removes_rules_that_belong_to_no_policy():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    stale_rule = PolicyRule(host.port("c2").into, ANY_CLASS, TCP, 81, 16, True)
    host.kernel.policy[stale_rule.key] = stale_rule
    assert host.allows_ingress("c2", "10.32.0.99", 81)
    restarted(host)
    assert not host.allows_ingress("c2", "10.32.0.99", 81)


def test_a_running_interface_that_cannot_be_repaired_gets_its_new_policies():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    before = host.port("c2").into
    (pair,) = (item for item in host.kernel.observe() if isinstance(item, ContainerVeth) and item.container == "c2")
    host.kernel.unplug(pair)
    host.kernel.fail = lambda op: Refused("no bridge", "make one") if isinstance(op.object, ContainerVeth) else None
    host.process(host.book.fire_timer(SWEEP_TIMER))
    host.apply_policies(CLOSED)
    assert host.port("c2").into not in (NO_SET, before)


def test_repair_installs_the_policy_before_reattaching_the_veth_in_place():
    host, ops_done = PolicyHost(), list[Op]()
    host.apply_policies(CLOSED)
    (pair,) = (item for item in host.kernel.observe() if isinstance(item, ContainerVeth))
    host.kernel.unplug(pair)
    host.kernel.lose(port := host.port("c1"))
    host.kernel.fail = ops_done.append
    host.process(host.book.fire_timer(SWEEP_TIMER))
    assert ops_done == [Op(Verb.CREATE, port), Op(Verb.CHANGE, pair)]


@pytest.mark.parametrize(
    ("block", "allows_in", "allows_out"),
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
    block: dict, allows_in: bool, allows_out: bool, order: int
):
    host, peers = PolicyHost(), [{"ipBlock": block}]
    own = host.attach_with_labels("c2").partition("/")[0]
    host.apply_policies(CLOSED)
    host.learn_remote("weave:expose", "10.32.0.77")
    record = UnderlayRecord(("192.0.2.7/24", "fd00::7/64"), 0, 1376)
    text = policy("hosts", {"podSelector": {}, "ingress": [{"from": peers}], "egress": [{"to": peers}]})
    for step in (lambda: host.hears(OTHER, [put(underlay_key(), record)]), lambda: host.apply_policies(text))[::order]:
        step()
    assert host.allows_ingress("c2", "10.32.0.77", 80) == allows_in
    assert host.run_command(PolicyExplain("10.32.0.77", own, "80")).startswith("allowed") == allows_in
    host_class = host.kernel.policy["address", "10.32.0.77"].class_id
    assert verdict(host.kernel.policy, host.port("c2").out_of, host_class, TCP, 80) == allows_out


def test_old_rules_are_removed_only_after_interfaces_switch_to_new_ones():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.apply_policies(WEB_FROM_API)
    before, ops_done = host.port("c2").into, []
    host.kernel.fail = ops_done.append
    host.apply_policies(CLOSED, WEB_FROM_API.replace("80", "81"))
    assert steps_between(ops_done, before, host.port("c2").into) == ["new rules", "interface", "no old rules"]


def test_previous_agents_rules_are_removed_only_after_interfaces_switch():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.apply_policies(WEB_FROM_API)
    journal = journal_of(host)
    host.apply_policies(WEB_FROM_API.replace("80", "81"))
    before, ops_done = host.port("c2").into, []
    host.kernel.fail = ops_done.append
    restarted(host, journal)
    assert steps_between(ops_done, before, host.port("c2").into) == ["new rules", "interface", "no old rules"]


def test_rejected_table_update_is_reported_and_later_applied_in_full():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.kernel.fail = lambda op: Refused("no room", "make some") if isinstance(op.object, PolicyChange) else None
    host.apply_policies(WEB_FROM_API)
    host.learn_remote("far", "10.32.0.77", "app=api")
    assert not host.allows_ingress("c2", "10.32.0.77", 80)
    assert [(problem.what, problem.why) for problem in host.book.replica.reconciler.describe()] == [
        ("change policy-tables", "no room")
    ]
    host.kernel.fail = None
    host.book.advance(10_000)
    host.settle()
    assert host.kernel.policy == host.book.replica.policy.tables.entries
    assert host.allows_ingress("c2", "10.32.0.77", 80)
    assert not host.book.replica.reconciler.describe()


def test_applied_namespace_labels_are_matched_by_namespace_selectors():
    host = PolicyHost()
    host.attach_with_labels("c2")
    team = json.dumps({"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": "a"}}})
    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "a"}}}]}]}
    host.learn_remote("far", "10.32.0.77")
    host.apply_policies(policy("team", spec))
    assert not host.allows_ingress("c2", "10.32.0.77", 80)
    host.apply_policies(team)
    assert host.allows_ingress("c2", "10.32.0.77", 80)


def test_policy_explain_reports_the_verdict_and_the_deciding_rule():
    host = PolicyHost()
    explain = lambda source, target, port="80": host.run_command(PolicyExplain(source, target, port))  # noqa: E731  # short
    assert explain("x", "y") == "allowed: there is no network policy\n"
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=api")
    host.apply_policies(WEB_FROM_API)
    assert explain("far", "c2").splitlines() == [
        "allowed: default/far to default/c2 on 80/tcp",
        "  egress of default/far: not restricted by any policy",
        "  ingress of default/c2: default/web-from-api allows it, ingress rule 1",
        "    since 1970-01-01 00:00:00 UTC, by anna",
    ]
    denied = explain("192.0.2.1", "default/c2", "81/udp")
    assert denied.startswith("denied: 192.0.2.1 to default/c2 on 81/udp\n")
    assert "default/web-from-api selects default/c2, and no rule of any policy allows it" in denied
    assert "no container named 'nobody'" in explain("nobody", "c2")
    assert "is not a valid port" in explain("far", "c2", "http")


def test_status_reports_how_many_hosts_enforce_the_current_policies():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)

    def counts() -> tuple[int, int, int]:
        status = host.book.replica.policy.describe()
        return status.enforcing, status.hosts, status.policies[0].containers

    assert counts() == (0, 1, 1)
    host.process(host.book.fire_timer("policy/report"))
    assert counts() == (1, 1, 1)
    host.apply_policies(CLOSED)
    assert counts()[0] == 0


def test_dropped_packets_are_reported_with_container_and_policy_names():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.learn_remote("far", "10.32.0.77", "app=other")
    host.apply_policies(WEB_FROM_API)
    port = host.port("c2")
    host.book.wall_ms += 3_000
    drop = PolicyDrop(port.into, True, "10.32.0.77", port.addresses[0], TCP, 80, 3, 2_500)
    assert host.run_command(PolicyDropsExplain((drop, replace(drop, set_id=7, source="192.0.2.1", age_ms=0)))) == (
        "0 s ago: 192.0.2.1 to default/c2 on 80/tcp, 3 packets: denied by a policy that has since changed\n2 s ago: "
        "default/far to default/c2 on 80/tcp, 3 packets: ingress not allowed by default/web-from-api\n"
    )


def test_drop_does_not_blame_a_container_that_got_the_address_later():
    host = PolicyHost()
    host.attach_with_labels("c2", "app=web")
    host.apply_policies(WEB_FROM_API)
    port = host.port("c2")
    host.book.wall_ms += 3_000
    drop = PolicyDrop(port.into, True, "192.0.2.1", port.addresses[0], TCP, 80, 3, 60_000)
    assert f"192.0.2.1 to {port.addresses[0]} on 80/tcp" in host.run_command(PolicyDropsExplain((drop,)))


def test_drop_of_a_forwarded_packet_names_the_container_and_the_exemption():
    host = PolicyHost()
    host.attach_with_labels("vpn")
    host.apply_policies(WEB_FROM_API)
    (address,) = host.port("vpn").addresses
    drop = PolicyDrop(NO_SET, False, "192.0.2.1", "192.0.2.2", 0, 0, 1, 0, DropReason.FOREIGN_ADDRESS, address)
    text = host.run_command(PolicyDropsExplain((drop,)))
    assert text.startswith("0 s ago: 192.0.2.1 to 192.0.2.2, 1 packet: sent by default/vpn, which does not have")
    assert "weavenet/allow-forwarding=true" in text


def test_forwarding_needs_the_labels_of_both_the_container_and_its_namespace():
    def forwarders_after(labels: dict[str, str]) -> list[str]:
        metadata = {"name": "default", "labels": labels}
        host.apply_policies(json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}))
        return [name for name in ("vpn", "web") if host.port(name).may_forward]

    host = PolicyHost()
    host.attach_with_labels("vpn", "weavenet/forwarding=true", "weavenet/allow-forwarding=true")
    host.attach_with_labels("web")
    host.apply_policies(WEB_FROM_API)
    assert forwarders_after({"team": "a"}) == []
    assert forwarders_after({"weavenet/allow-forwarding": "true"}) == ["vpn"]
    assert forwarders_after({"weavenet/allow-forwarding": "false"}) == []


def test_removal_records_for_api_server_policies_are_bounded(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 2)
    host = PolicyHost()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    host.process(host.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    host.process(host.book.happens(PoliciesListed((), is_full_sync=True)))
    for number in range(5):
        host.process(host.book.happens(PoliciesListed((policy(f"p{number}", {"podSelector": {}}),))))
        host.process(host.book.happens(PoliciesListed((), (policy_key("default", f"p{number}"),))))
    assert len(dict(host.book.replica.facts.of(ME, PolicyRecord))) == 2


def test_non_publishing_node_keeps_no_pending_copy_of_a_deleted_policy():
    host = PolicyHost()
    host.process(host.book.happens(PoliciesListed((CLOSED,), is_full_sync=True)))
    host.process(host.book.happens(PoliciesListed((), (policy_key("default", "closed"),))))
    assert not host.book.replica.policy.registry.has_pending_copies


def test_a_removed_policy_does_not_come_back_when_many_others_are_removed(monkeypatch):
    monkeypatch.setattr(registry, "REMOVED_MAX", 1)
    host = PolicyHost()
    host.hears(OTHER, [put(policy_key("default", "closed"), PolicyRecord(1, CLOSED, "bob", 0))])
    host.run_command(PolicyRemove(("closed",), "anna"))
    for number in range(3):
        host.apply_policies(policy(f"p{number}", {"podSelector": {}}))
        host.run_command(PolicyRemove((f"p{number}",), "anna"))
    assert not host.book.replica.policy.registry.known


def test_first_node_publishes_the_api_server_policies_as_facts():
    host = PolicyHost()
    node = ClusterNode("n1", "u1", ("10.0.0.1",))
    host.process(host.book.happens(NodesListed("cluster", "n1", 5, (node,), is_fresh=True)))
    host.process(host.book.happens(PoliciesListed((CLOSED, WEB_FROM_API), is_full_sync=True)))
    published = dict(host.book.replica.facts.of(ME, PolicyRecord))
    assert list(published) == ["policy/default/closed", "policy/default/web-from-api"]
    assert {record.author for record in published.values()} == {"kubernetes"}
    host.process(host.book.happens(PoliciesListed((WEB_FROM_API,), is_full_sync=True)))
    assert host.book.replica.facts.get(ME, "policy/default/closed", PolicyRecord).document == ""


class ClusterHost(PolicyHost):
    """A node of cluster `a` that receives facts from a node of cluster `b`."""

    def __init__(self, *policies: str) -> None:
        super().__init__()
        node = ClusterNode("n1", "u1", ("10.0.0.1",))
        self.process(self.book.happens(NodesListed("a", "n1", 5, (node,), is_fresh=True)))
        self.process(self.book.happens(PoliciesListed(policies, is_full_sync=True)))
        self.settle()

    def receive_policy(self, text: str, revision: int = 1, **more: str) -> None:
        metadata = json.loads(text)["metadata"]
        record = PolicyRecord(revision, text, "kubernetes", 0, **more)
        self.hears(
            OTHER,
            [
                put(node_key(), NodeRecord("b", "n1", "u2", 3)),
                put(
                    policy_key(
                        metadata.get("namespace", metadata["name"]), metadata["name"] * ("namespace" in metadata)
                    ),
                    record,
                ),
            ],
        )

    def own_policies(self) -> dict[str, PolicyRecord]:
        return dict(self.book.replica.facts.of(ME, PolicyRecord))


@pytest.mark.parametrize("more", [{}, {"cluster": "b"}], ids=["0.2.0", "today"])
def test_node_does_not_delete_the_policies_of_another_cluster(more: dict[str, str]) -> None:
    host = ClusterHost()
    host.receive_policy(CLOSED, **more)
    host.process(host.book.happens(PoliciesListed((WEB_FROM_API,), is_full_sync=True)))
    assert list(host.own_policies()) == ["policy/default/web-from-api"]
    assert {record.cluster for record in host.own_policies().values()} == {"a"}


def test_policies_with_the_same_name_coexist_in_two_clusters() -> None:
    host = ClusterHost(CLOSED)
    host.receive_policy(policy("closed", {"podSelector": {"matchLabels": {"app": "b"}}}), 7, cluster="b")
    assert host.own_policies()["policy/default/closed"].document
    host.attach_with_labels("c2", "app=a")
    assert not host.allows_ingress("c2", "10.32.0.99", 80)
    status = host.book.replica.policy.describe()
    assert [(entry.name, entry.author, entry.containers > 0) for entry in status.policies] == [
        ("default/closed", "kubernetes a", True),
        ("default/closed", "kubernetes b", False),
    ]


def test_selectors_match_another_cluster_only_through_the_cluster_label() -> None:
    spec = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "api"}}}]}]}
    host = ClusterHost(policy("api", spec))
    host.attach_with_labels("c2")
    host.learn_remote("api", "10.32.0.77", "app=api")
    assert host.allows_ingress("c2", "10.32.0.77", 80), "the remote container's host is in no cluster"
    host.receive_policy(CLOSED, cluster="b")
    assert not host.allows_ingress("c2", "10.32.0.77", 80)
    selector = {"matchLabels": {"weavenet/cluster": "b"}}
    spec["ingress"][0]["from"][0]["namespaceSelector"] = selector
    host.process(host.book.happens(PoliciesListed((policy("api", spec),))))
    host.settle()
    assert host.allows_ingress("c2", "10.32.0.77", 80)


def test_namespace_labels_are_not_overridden_by_another_cluster() -> None:
    def namespace(team: str) -> str:
        return json.dumps({"kind": "Namespace", "metadata": {"name": "default", "labels": {"team": team}}})

    spec = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"team": "x"}}}]}]}
    host = ClusterHost(namespace("x"), policy("team", spec))
    host.attach_with_labels("c2")
    host.attach_with_labels("c3")
    (local_address,) = host.port("c3").addresses
    assert host.allows_ingress("c2", local_address, 80)
    host.receive_policy(namespace("y"), 9, cluster="b")
    assert host.allows_ingress("c2", local_address, 80)


def test_non_kubernetes_host_enforces_a_large_policy_from_a_cluster() -> None:
    blocks = [{"ipBlock": {"cidr": f"10.32.{number % 256}.{number // 256}/32"}} for number in range(2_000)]
    spec = {"podSelector": {}, "ingress": [{"from": blocks}, {"from": [{"ipBlock": {"cidr": "10.32.0.99/32"}}]}]}
    node = ClusterHost(policy("large", spec))
    (record,) = node.own_policies().values()
    host = PolicyHost()
    host.attach_with_labels("c2")
    host.learn_remote("far", "10.32.0.99")
    host.learn_remote("other", "10.33.0.99")
    host.hears(OTHER, [put(policy_key("default", "large"), record)])
    assert host.allows_ingress("c2", "10.32.0.99", 80)
    assert not host.allows_ingress("c2", "10.33.0.99", 80)
    assert host.book.replica.policy.registry.digest == node.book.replica.policy.registry.digest
