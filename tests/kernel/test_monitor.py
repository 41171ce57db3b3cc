"""Tests which changes of interfaces the monitor reports."""

import time
from collections.abc import Iterator

import pytest

from core.kernel.scope import EVERYTHING, Part
from datapath.monitor import Monitor
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture(scope="module")
def host() -> Iterator[Host]:
    created = Host(7)
    created.create(*devices(7))
    yield created
    created.remove()


def read(host: Host, monitor: Monitor, wanted: Part) -> Part:
    """Read from a monitor until it has reported all of `wanted` or a second has passed, and return the union."""
    reported, deadline = Part(), time.monotonic() + 1
    while reported | wanted != reported and time.monotonic() < deadline:
        reported |= host.run(monitor.read)
        time.sleep(0.01)
    return reported


def test_monitor_reports_external_link_changes_but_not_the_agents_own(host: Host) -> None:
    monitor = host.run(Monitor)
    new = Namespace()
    host.containers.append(new)
    host.create(*endpoint(new, 9, "10.32.0.9/12"))
    assert read(host, monitor, Part(("vethwepl0000009",))) == Part(), "the agent's own changes must not trigger a dump"
    for args in (
        ("-n", new.name, "link", "set", "ethwe", "down"),
        ("-n", host.name, "link", "set", "vethwepl0000009", "nomaster"),
        ("-n", host.name, "link", "del", "vethwepl0000009"),
    ):
        sh("ip", *args)
        assert read(host, monitor, Part(("vethwepl0000009",))) == Part(("vethwepl0000009",))
    for state in ("down", "up"):
        sh("ip", "-n", host.name, "link", "set", "weave", state)
        assert read(host, monitor, EVERYTHING) == EVERYTHING
    monitor.close()


def test_monitor_ignores_the_filters_of_a_shared_block(host: Host) -> None:
    sh("ip", "-n", host.name, "link", "add", "uplink", "type", "veth", "peer", "name", "uplink-peer")
    sh("tc", "-n", host.name, "qdisc", "add", "dev", "uplink", "ingress_block", "22", "clsact")
    monitor = host.run(Monitor)
    sh("tc", "-n", host.name, "filter", "add", "block", "22", "u32", "match", "u32", "0", "0")
    assert host.run(monitor.read) == Part()
    monitor.close()
