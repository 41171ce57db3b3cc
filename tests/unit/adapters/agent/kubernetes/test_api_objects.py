"""Tests the parsing of nodes and pods in the responses of the API server."""

import pytest

from adapters.agent.kubernetes.api_objects import MIGRATION_LABEL, Node, node_of, pod_of
from core.events import ClusterNode, SetWorkload
from tests.unit.adapters.agent.kubernetes.sample_pods import pod_named


@pytest.mark.parametrize(("phase", "is_dialled"), [("pending", False), ("requested", False), ("switching", True)])
def test_nodes_on_weave_net_are_not_dialled(phase: str, is_dialled: bool) -> None:
    metadata = {"name": "n", "uid": "u", "labels": {MIGRATION_LABEL: phase}}
    node = node_of({"metadata": metadata, "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}})
    assert node is not None
    assert bool(node.about.addresses) == is_dialled


def test_config_hash_annotation_overrides_the_uid_only_for_mirror_pods() -> None:
    forged = pod_named("evil", "x", "u-x")
    forged["metadata"]["annotations"] = {"kubernetes.io/config.hash": "u1"}
    parsed = pod_of(forged)
    assert parsed is not None
    assert parsed.uid == "u-x"


@pytest.mark.parametrize("junk", [None, 7, "text", [7], {"type": 7}])
def test_fields_of_the_wrong_type_count_as_missing(junk: object) -> None:
    metadata = {"name": "n", "uid": "u", "labels": junk, "annotations": junk}
    item = {"metadata": metadata, "status": {"addresses": junk, "conditions": junk}, "spec": {"containers": junk}}
    assert node_of(item) == Node(ClusterNode("n", "u", ()), created="", has_agent=True, is_marked=False)
    assert pod_of(item) == SetWorkload("", "", "n", "u")
    assert node_of({"metadata": {"name": "n", "uid": [junk]}}) is None


@pytest.mark.parametrize(
    ("kinds", "expected"), [(("ExternalIP", "InternalIP"), "InternalIP"), (("Hostname", "ExternalIP"), "ExternalIP")]
)
def test_external_address_is_used_only_without_an_internal_one(kinds: tuple[str, ...], expected: str) -> None:
    status = {"addresses": [{"type": kind, "address": kind} for kind in kinds]}
    assert node_of({"metadata": {"name": "n", "uid": "u"}, "status": status}).about.addresses == (expected,)
