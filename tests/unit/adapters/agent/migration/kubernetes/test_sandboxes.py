"""Tests how each of Weave Net's interfaces is matched with its pod."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.migration.kubernetes import sandboxes
from adapters.agent.migration.kubernetes.state import OldPod
from adapters.shared.command_line import Failure
from core.events import SetWorkload
from tests.unit.adapters.agent.migration.kubernetes.old_pods import INTERFACE, pod

LEASES = {"abc123": ["10.32.0.7/12"]}


@pytest.fixture
def cni_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    arguments = [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", "new"], ["K8S_POD_UID", "uid-new"]]
    file = tmp_path / "weave-abc123-eth0"
    file.write_text(json.dumps({"cniArgs": arguments}))
    monkeypatch.setattr(sandboxes, "node_path", lambda _: tmp_path)
    return file


@pytest.mark.usefixtures("cni_cache")
def test_a_pod_does_not_get_the_labels_of_the_previous_holder_of_its_address() -> None:
    (old_pod,) = sandboxes.identify([INTERFACE], LEASES, [pod("previous", "10.32.0.7"), pod("new")])
    assert old_pod == OldPod(INTERFACE, SetWorkload("abc123", "shop", "new", "uid-new", ("app=new",)))


@pytest.mark.usefixtures("cni_cache")
def test_pod_recreated_with_the_same_name_counts_as_deleted() -> None:
    successor = pod("new")
    successor["metadata"]["uid"] = "another"
    (old_pod,) = sandboxes.identify([INTERFACE], LEASES, [successor])
    assert (old_pod.is_deleted, old_pod.workload.labels) == (True, ())


def test_a_node_with_a_pod_that_cannot_be_adopted_is_refused(cni_cache: Path) -> None:
    with pytest.raises(Failure, match="shop/new has tc filters"):
        sandboxes.identify([replace(INTERFACE, is_filtered=True)], LEASES, [pod("new")])
    with pytest.raises(Failure, match=r"cannot tell which pod has 10\.32\.0\.7/12"):
        sandboxes.identify([INTERFACE], {}, [pod("new")])
    cni_cache.write_text("{")
    with pytest.raises(Failure, match="cannot tell which pod"):
        sandboxes.identify([INTERFACE], LEASES, [pod("new")])
