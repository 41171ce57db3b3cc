"""Tests network policy enforcement on one host: the kernel operations, their order, and the behaviour on failure."""

import json

import pytest

from core.effects import Effect, Execute
from core.events import (
    AttachRequested,
    PoliciesListed,
    PolicyRemove,
    SetWorkload,
    TimerFired,
)
from core.facts.keys import attachment_key, enforced_key, policy_key
from core.facts.types import AttachmentRecord, EnforcedRecord, put
from core.kernel.objects import ContainerVeth, Op, Refused, RetryLater, Verb
from core.kernel.policy_objects import (
    ANY_CLASS,
    FINAL_DENIALS,
    NO_SET,
    PolicyChange,
    PolicyPort,
    PolicyRule,
    SetId,
    verdict,
)
from core.kernel.reconciler import SWEEP_TIMER
from core.policy.enforcement import REPORT_TIMER
from core.types import Instant
from crdt.fact import Delta
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import config
from tests.unit.core.policy.enforcing_host import CLOSED, DENY_EGRESS, ClusterHost
from tests.unit.core.policy.policy_host import OTHER, TCP, WEB_FROM_API, PolicyHost, policy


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


def test_cluster_policy_denies_an_unknown_container_of_a_named_network_only_where_the_driver_is_used() -> None:
    rule = {"action": "Deny", "from": [{"namespaces": {"matchLabels": {"kubernetes.io/metadata.name": "test"}}}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "ingress": [rule]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    host, entry = PolicyHost(), ("block", "10.48.0.0/12")
    host.apply_policies(json.dumps({**head, "metadata": {"name": "no-test"}, "spec": spec}))
    host.attach_with_labels("web")
    assert entry not in host.kernel.policy
    record = AttachmentRecord("02:57:0a:30:00:10", ("10.48.0.16/22",), "", False, "attach", 0, "shop")
    host.book.replica.mesh._context.write(put(attachment_key("endpoint", "ethwe"), record))
    host.attach_with_labels("db")
    assert not verdict(host.kernel.policy, host.port("web").into, host.kernel.policy[entry].class_id, TCP, 80)


@pytest.mark.parametrize("clears_marks", [False, True])
def test_kernel_that_clears_marks_raises_an_alarm_only_while_a_local_egress_policy_needs_them(clears_marks: bool):
    host = PolicyHost(config(datapath=True, clears_marks=clears_marks))
    replica = host.book.replica

    def alarms_and_report() -> tuple[list[str], bool]:
        host.process(host.book.happens(TimerFired(REPORT_TIMER)))
        status = replica.describe(Instant(10**9, 10**9))
        kinds = [problem.kind for problem in status.problems if problem.kind.startswith("egress")]
        return kinds, replica.facts.get(replica.facts.me.peer, enforced_key(), EnforcedRecord) is not None

    host.apply_policies(WEB_FROM_API, DENY_EGRESS)
    host.learn_remote("far", "10.32.0.77", "app=web")
    host.attach_with_labels("c2", "app=api")
    assert alarms_and_report() == ([], True)
    host.run_command(SetWorkload("c2", "default", "c2", "c2", ("app=web",)))
    assert alarms_and_report() == ((["egress-unenforced"], False) if clears_marks else ([], True))
    assert (("rule", host.port("c2").out_of, FINAL_DENIALS, 0, 0, 0) in host.kernel.policy) == clears_marks


def test_kernel_that_clears_marks_refuses_only_the_containers_that_an_egress_policy_selects() -> None:
    host = PolicyHost(config(datapath=True, clears_marks=True))
    host.apply_policies(WEB_FROM_API, DENY_EGRESS)
    host.attach_with_labels("api", "app=api")
    host.attach_with_labels("web", "app=web")
    assert "kernel cannot enforce that" in host.answers[-1]
    assert (host.port("api") is None, host.port("web") is None) == (False, True)
