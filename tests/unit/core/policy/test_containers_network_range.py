"""Tests that policies cover the subnet that a named network has kept from an earlier `--network-range`."""

import json

from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, put
from core.kernel.policy_objects import verdict
from tests.unit.core.playbook import config
from tests.unit.core.policy.policy_host import TCP, PolicyHost


def test_cluster_policy_denies_an_unknown_container_in_a_subnet_outside_the_range() -> None:
    rule = {"action": "Deny", "from": [{"namespaces": {}}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "ingress": [rule]}
    head = {"apiVersion": "policy.networking.k8s.io/v1alpha2", "kind": "ClusterNetworkPolicy"}
    host = PolicyHost(config(datapath=True, network_range="10.144.0.0/12"))
    host.apply_policies(json.dumps({**head, "metadata": {"name": "closed"}, "spec": spec}))
    record = AttachmentRecord("02:57:0a:30:00:10", ("10.48.0.16/22",), "", False, "attach", 0, "shop")
    host.book.replica.mesh._context.write(put(attachment_key("endpoint", "ethwe"), record))
    host.attach_with_labels("web")
    unknown = host.kernel.policy["block", "10.48.0.0/22"].class_id
    assert not verdict(host.kernel.policy, host.port("web").into, unknown, TCP, 80)
