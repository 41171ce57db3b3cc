"""Tests that a container is never attached before its network policy labels are saved."""

from __future__ import annotations

from dataclasses import replace

import pytest

from core.effects import Persist
from core.events import AttachRequested, CommandReceived, Event, RequestCancelled, SetWorkload
from core.facts.keys import attachment_key, workload_key
from core.facts.types import WorkloadRecord
from core.kernel.objects import ContainerAddress, ContainerLinkUp, Op, OpResult, Refused, Verb
from core.types import RequestId
from tests.unit.core.attach.test_attachments import NETNS, Bench, replies
from tests.unit.core.playbook import ME, of

POD = SetWorkload("", "default", "web-0", "u1", ("app=web",))
ASKED = AttachRequested(RequestId(1), "c1", "ethwe", NETNS, (), multicast_route=True, workload=POD)
FULL = "net:10.32.0.0/30"


def labels(bench: Bench) -> tuple[str, ...] | None:
    """Return the published labels of c1, or None if it has no workload record."""
    record = bench.book.replica.facts.get(ME, workload_key("c1"), WorkloadRecord)
    return None if record is None else record.labels


def waiting() -> Bench:
    """Return a host on which c1 is waiting for an address because its subnet is exhausted."""
    bench = Bench()
    for number in (8, 9):
        bench.attach(FULL, number=number, container=f"c{number}")
    happens(bench, replace(ASKED, addresses=(FULL,)))
    assert len(bench.answers) == 2
    return bench


def happens(bench: Bench, event: Event) -> None:
    bench.take(bench.book.happens(event))
    bench.settle()


def test_labels_are_saved_before_the_attachment() -> None:
    saves = of(Bench().book.happens(ASKED), Persist)
    keys = [fact.key for save in saves for delta in save.deltas for fact in delta.facts]
    assert keys.index(workload_key("c1")) < keys.index(attachment_key("c1", "ethwe"))


def test_attach_with_invalid_labels_is_rejected_and_creates_nothing() -> None:
    bench = Bench()
    happens(bench, replace(ASKED, workload=replace(POD, labels=("app",))))
    assert replies(bench) == [
        "no: default/web-0: 'app' is neither a label (key=value) nor a named port (name=8080/tcp)"
    ]
    assert bench.record is None
    assert labels(bench) is None


def test_label_update_applies_while_an_attach_waits_for_an_address() -> None:
    bench = waiting()
    happens(bench, CommandReceived(RequestId(2), replace(POD, labels=("app=api",))))
    assert labels(bench) == ("app=api",)


@pytest.mark.parametrize("has_other", [False, True])
def test_labels_are_deleted_when_the_last_pending_attach_is_cancelled(has_other: bool) -> None:
    bench = waiting()
    if has_other:
        happens(bench, replace(ASKED, request=RequestId(2), ifname="eth1"))
    happens(bench, RequestCancelled(RequestId(1)))
    assert labels(bench) == (("app=web",) if has_other else None)


def test_rollback_keeps_labels_until_the_kernel_has_removed_the_address() -> None:
    bench = Bench()
    there: list[bool] = []

    def fail(op: Op) -> OpResult | None:
        if op.verb is Verb.REMOVE and isinstance(op.object, ContainerAddress):
            there.append(labels(bench) is not None)
        return Refused("no such device", "look") if isinstance(op.object, ContainerLinkUp) else None

    bench.kernel.fail = fail
    happens(bench, ASKED)
    assert replies(bench) == ["no: no such device; look"]
    assert there == [True]
    assert labels(bench) is None
