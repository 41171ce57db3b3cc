"""Tests which containers may forward packets for others."""

import json

from tests.unit.core.policy.policy_host import WEB_FROM_API, PolicyHost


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
