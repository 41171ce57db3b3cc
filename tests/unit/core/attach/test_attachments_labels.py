"""Tests that a container is never attached before its network policy labels are saved."""

from dataclasses import replace

import pytest

from core.effects import Persist
from core.events import AttachRequested, CommandReceived, Event, RequestCancelled, SetWorkload
from core.facts.keys import attachment_key, workload_key
from core.facts.types import WorkloadRecord
from core.kernel.objects import ContainerAddress, ContainerLinkUp, Op, OpResult, Refused, Verb
from core.types import RequestId
from tests.unit.core.attach.attaching_host import NETNS, Host, replies
from tests.unit.core.playbook import ME, of

POD = SetWorkload("", "default", "web-0", "u1", ("app=web",))
ATTACH = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True, workload=POD)
FULL_SUBNET = "net:10.32.0.0/30"


def labels(host: Host) -> tuple[str, ...] | None:
    """Return the published labels of c1, or None if it has no workload record."""
    record = host.book.replica.facts.get(ME, workload_key("c1"), WorkloadRecord)
    return None if record is None else record.labels


def host_with_pending_attach() -> Host:
    """Return a host on which c1 is waiting for an address because its subnet is exhausted."""
    host = Host()
    for number in (8, 9):
        host.attach(FULL_SUBNET, number=number, container=f"c{number}")
    happens(host, replace(ATTACH, addresses=(FULL_SUBNET,)))
    assert len(host.answers) == 2
    return host


def happens(host: Host, event: Event) -> None:
    host.process(host.book.happens(event))
    host.settle()


def test_labels_are_saved_before_the_attachment() -> None:
    saves = of(Host().book.happens(ATTACH), Persist)
    keys = [fact.key for save in saves for delta in save.deltas for fact in delta.facts]
    assert keys.index(workload_key("c1")) < keys.index(attachment_key("c1", "ethwe"))


def test_attach_with_invalid_labels_is_rejected_and_creates_nothing() -> None:
    host = Host()
    happens(host, replace(ATTACH, workload=replace(POD, labels=("app",))))
    assert replies(host) == ["no: default/web-0: 'app' is neither a label (key=value) nor a named port (name=8080/tcp)"]
    assert host.record is None
    assert labels(host) is None


def test_label_update_applies_while_an_attach_waits_for_an_address() -> None:
    host = host_with_pending_attach()
    happens(host, CommandReceived(RequestId(2), replace(POD, labels=("app=api",))))
    assert labels(host) == ("app=api",)


@pytest.mark.parametrize("has_other", [False, True])
def test_labels_are_deleted_when_the_last_pending_attach_is_cancelled(has_other: bool) -> None:
    host = host_with_pending_attach()
    if has_other:
        happens(host, replace(ATTACH, request=RequestId(2), ifname="eth1"))
    happens(host, RequestCancelled(RequestId(1)))
    assert labels(host) == (("app=web",) if has_other else None)


def test_rollback_keeps_labels_until_the_kernel_has_removed_the_address() -> None:
    host = Host()
    had_labels: list[bool] = []

    def fail(op: Op) -> OpResult | None:
        if op.verb is Verb.REMOVE and isinstance(op.object, ContainerAddress):
            had_labels.append(labels(host) is not None)
        return Refused("no such device", "look") if isinstance(op.object, ContainerLinkUp) else None

    host.kernel.fail = fail
    happens(host, ATTACH)
    assert replies(host) == ["no: no such device; look"]
    assert had_labels == [True]
    assert labels(host) is None
