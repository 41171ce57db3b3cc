"""Tests that messages name pods instead of container IDs."""

from dataclasses import replace

from core.facts.pod_names import with_pod_names
from tests.unit.core.policy.labelled_host import POD, Host


def test_container_ids_in_messages_are_replaced_with_pod_names() -> None:
    host, pod, other = Host(), "a" * 64, "b" * 64
    host.publish(replace(POD, container=pod))
    assert with_pod_names(f"{pod} and {other} wait", host.replica.facts) == f"default/web-0 and {other} wait"
