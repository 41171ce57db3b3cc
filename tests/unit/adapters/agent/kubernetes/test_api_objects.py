"""Tests the parsing of nodes and pods in the responses of the API server."""

from __future__ import annotations

import pytest

from adapters.agent.kubernetes.api_objects import MIGRATION_LABEL, node_of, pod_of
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
