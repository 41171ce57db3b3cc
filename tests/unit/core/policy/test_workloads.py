"""Tests that a container's policy identity (namespace, name, labels) is published and removed with its attachment."""

from dataclasses import replace

import pytest

from core.effects import Answer, Ok, Persist, Refusal
from core.events import CommandReceived, ContainerGone, SetWorkload
from core.facts.keys import workload_key
from core.facts.types import WorkloadRecord, put
from core.policy.workloads import TEXT_SIZE_MAX, workload_names
from core.protocol.messages import Deltas, Digest
from core.types import RequestId
from crdt.fact import Origin
from crdt.stream import Stream
from tests.unit.core.playbook import LOW, ME, Playbook, config, of
from tests.unit.core.policy.labelled_host import POD, Host


def test_workload_is_published_sorted_and_rewritten_only_on_change() -> None:
    host = Host()
    assert host.publish(POD) == Ok("")
    assert host.published() == WorkloadRecord(
        "default", "web-0", "u1", ("app=web", "tier=front"), ("dns=53/udp", "http=80/tcp"), 0
    )
    host.wall_ms = 5
    effects = host.happens(CommandReceived(RequestId(2), replace(POD, labels=POD.labels[::-1])))
    assert of(effects, Answer)
    assert not of(effects, Persist), "nothing has changed"
    host.publish(replace(POD, labels=("app=api",)))
    workload = host.published()
    assert workload is not None
    assert (workload.labels, workload.at_ms) == (("app=api",), 5)
    assert workload_names(host.replica.facts) == {"c1": "default/web-0"}


def test_docker_containers_are_not_listed_among_pod_names() -> None:
    host = Host()
    assert host.publish(SetWorkload("c2", "shop", "db", "c2", ("app=db",))) == Ok("")
    assert workload_names(host.replica.facts) == {}


def test_pod_update_changes_the_labels_of_its_local_containers() -> None:
    host = Host()
    assert host.publish(replace(POD, container="")) == Ok(""), "the pod has no local containers"
    assert host.published() is None
    host.publish(POD)
    host.publish(replace(POD, container="", labels=("app=api",)))
    workload = host.published()
    assert workload is not None
    assert workload.labels == ("app=api",)


@pytest.mark.parametrize("other", [{"namespace": "evil"}, {"name": "web-1"}])
@pytest.mark.parametrize("container", ["", "c1", "c2"])
def test_workload_with_the_uid_of_another_pod_is_rejected(other: dict[str, str], container: str) -> None:
    host = Host()
    host.publish(POD)
    before = host.published()
    reply = host.publish(replace(POD, container=container, labels=("app=admin",), **other))
    assert isinstance(reply, Refusal)
    assert "has the same UID as default/web-0" in reply.why
    assert host.published() == before
    assert len(list(host.replica.facts.of(ME, WorkloadRecord))) == 1
    host.happens(ContainerGone("c1", is_removed=True))
    assert host.publish(replace(POD, container="c2", **other)) == Ok(""), "the UID is no longer in use"


def test_docker_container_workload_can_be_renamed() -> None:
    host = Host()
    host.publish(SetWorkload("c1", "shop", "db", "c1"))
    assert host.publish(SetWorkload("c1", "shop", "old-db", "c1")) == Ok("")
    workload = host.published()
    assert workload is not None
    assert workload.name == "old-db"


def test_set_workload_does_not_complete_before_the_disk_commit() -> None:
    host = Host()
    host.is_disk_healthy = False
    assert not of(host.happens(CommandReceived(RequestId(1), POD)), Answer)


@pytest.mark.parametrize("is_removed", [True, False])
def test_workload_is_deleted_when_its_container_exits_or_is_removed(is_removed: bool) -> None:
    host = Host()
    host.publish(POD)
    host.happens(ContainerGone("c2", is_removed=is_removed))
    assert host.published() is not None
    host.happens(ContainerGone("c1", is_removed=is_removed))
    assert host.published() is None


@pytest.mark.parametrize(
    ("invalid", "error"),
    [
        (replace(POD, labels=("a=" + "x" * TEXT_SIZE_MAX,)), "more than 512 bytes"),
        (replace(POD, labels=("app",)), "'app' is neither a label"),
        (replace(POD, ports=("http=0/tcp",)), "nor a named port"),
        (replace(POD, ports=("http=65536/tcp",)), "nor a named port"),
        (replace(POD, ports=("http=80",)), "nor a named port"),
        (replace(POD, name="a\ud800"), "non-printable"),
        (replace(POD, labels=("a=\n",)), "non-printable"),
        (replace(POD, container="a/b"), "must not contain '/'"),
        (replace(POD, container="", uid=""), "no name or UID"),
        (replace(POD, container="c" * 129), "at most 128 bytes"),
        (replace(POD, name=""), "has no name"),
    ],
)
def test_invalid_or_oversized_workload_is_rejected_with_the_reason(invalid: SetWorkload, error: str) -> None:
    host = Host()
    reply = host.publish(invalid)
    assert isinstance(reply, Refusal)
    assert error in reply.why
    assert not host.replica.facts.of(ME, WorkloadRecord)


@pytest.mark.parametrize("is_gone", [True, False])
def test_workloads_are_recovered_after_disk_loss_unless_the_container_is_gone(is_gone: bool) -> None:
    host = Playbook(config(), incarnation=2)
    host.start()
    host.session(1, LOW, uid=7)
    if is_gone:
        host.happens(ContainerGone("c1", is_removed=True))
    record = WorkloadRecord("default", "web-0", "u1", (), (), 1)
    stream = Stream.empty(Origin(ME, 1)).append([put(workload_key("c1"), record)])
    host.hears(1, Deltas((stream.delta(0),)))
    host.hears(1, Digest(host.replica.store.digest.root))
    assert host.replica.mesh.in_sync
    assert host.replica.facts.get(ME, workload_key("c1"), WorkloadRecord) == (None if is_gone else record)


def large(count: int, value: str = "x") -> SetWorkload:
    labels = tuple(f"label{number:05}={value * 60}" for number in range(count))
    return replace(POD, labels=labels, ports=tuple(f"p{number:05}=80/tcp" for number in range(count)))


def test_large_pod_keeps_all_labels_and_ports_across_several_facts() -> None:
    host = Host()
    for pod in (large(129), large(8_000), large(8_000, "y"), large(300)):
        assert host.publish(pod) == Ok("")
        workload = host.published()
        assert (workload.labels, workload.ports) == (pod.labels, pod.ports)
    assert workload_names(host.replica.facts) == {"c1": "default/web-0"}
    host.happens(ContainerGone("c1"))
    assert not host.replica.facts.of(ME, WorkloadRecord)


def test_quota_for_large_pods_leaves_room_for_ordinary_pods() -> None:
    host = Host()
    host.publish(large(8_000))
    assert "left for large pods" in host.publish(replace(large(1_000), container="c2", uid="u2")).why
    for number in range(110):
        assert host.publish(replace(large(10), container=f"d{number}", uid=f"v{number}")) == Ok("")
