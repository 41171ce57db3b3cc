"""Tests that the UDP flows to a changed listener are deleted in the background, even after a failure."""

import errno
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from datapath.firewall import conntrack
from datapath.firewall.published_ports import PortsTable
from tests.kernel.datapath_world import Host, Namespace, endpoint
from tests.kernel.flows_world import (
    FEW,
    ONE,
    OWN,
    OWN_IPV6,
    REMOTE,
    THREE,
    TWO,
    exposed_host,
    flows,
    forward,
    remaining_flows,
    results_of,
    send,
    start_flows,
    udp,
)
from tests.kernel.services_world import DELETION_S, wait_for_stale_flows
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def host() -> Iterator[Host]:
    yield from exposed_host()


def before_each_pass(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    delete = conntrack.delete_stale_udp

    def delayed(*args: Any) -> None:
        action()
        delete(*args)

    monkeypatch.setattr(conntrack, "delete_stale_udp", delayed)


def test_only_flows_to_a_changed_listener_are_deleted(host: Host) -> None:
    """With `ip_nonlocal_bind`, which keepalived needs, a remote address must still not count as local."""
    assert host.sh("sysctl", "-qw", "net.ipv4.ip_nonlocal_bind=1").returncode == 0
    forward(host, udp(79, ONE))
    for number, (address, port) in enumerate(((OWN, 80), (OWN_IPV6, 80), (REMOTE, 80), (OWN, 81), (OWN, 82))):
        send(host, address, port, FEW, 10_000 + number * FEW)
    assert flows(host).total() == 5 * FEW
    forward(host, udp(79, ONE), udp(80, ONE), udp(81, ONE, address="10.32.0.9"))
    assert remaining_flows(host) == {(80, REMOTE): FEW, (81, OWN): FEW, (82, OWN): FEW}


def test_an_attach_and_more_changes_complete_while_a_deletion_is_held(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, FEW)
    send(host, OWN, 81, FEW, 20_000)
    started, released = threading.Event(), threading.Event()
    before_each_pass(monkeypatch, lambda: (started.set(), released.wait(DELETION_S)))
    try:
        forward(host, udp(80, TWO), udp(81, ONE))
        assert started.wait(DELETION_S)
        host.containers.append(Namespace())
        host.create(*endpoint(host.containers[0], 1, f"{ONE}/12"))
        forward(host, udp(80, THREE))
        start_flows(host, OWN, 80, range(30_000, 30_000 + FEW))
        assert flows(host) == {(80, ONE): FEW, (81, ONE): FEW, (80, THREE): FEW}
    finally:
        released.set()
    assert remaining_flows(host) == {(80, THREE): FEW}


@pytest.mark.parametrize("error", [OSError(errno.ENOMEM, "out of memory"), KeyError("unexpected attribute")])
def test_a_failed_deletion_raises_an_alarm_and_is_retried(
    host: Host, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def fail() -> None:
        raise error

    table = PortsTable("weave")
    host.run(lambda: table.ensure((udp(80, ONE),)))
    send(host, OWN, 80, FEW)
    with monkeypatch.context() as patch:
        before_each_pass(patch, fail)
        host.run(lambda: table.ensure(()))
        eventually(lambda: "UDP clients of port 80" in table.alarm())
        assert flows(host) == {(80, ONE): FEW}
    assert not remaining_flows(host)
    assert table.alarm() == ""


def test_a_new_agent_completes_the_deletions_of_a_killed_one(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    forward(host, udp(80, ONE))
    send(host, OWN, 80, FEW)
    with monkeypatch.context() as patch:
        patch.setattr(conntrack, "delete_stale_udp", lambda *_: None)
        forward(host, udp(80, TWO))
        send(host, OWN, 80, FEW, 20_000)
    host.restart()
    host.observe()
    assert remaining_flows(host) == {(80, TWO): FEW}
    passes = results_of(monkeypatch, conntrack, "delete_stale_udp")
    host.observe()
    wait_for_stale_flows()
    assert not passes, "an idle agent does not read the table"


def test_flows_of_a_port_that_is_removed_while_the_table_is_damaged_are_deleted(host: Host) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, FEW)
    assert host.sh("nft", "flush chain inet weave-services input").returncode == 0
    forward(host, udp(81, ONE))
    assert not remaining_flows(host)
