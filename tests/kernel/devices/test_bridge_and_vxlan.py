"""Tests the creation of the bridge and the VXLAN device, also when something is in their way."""

import socket
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import (
    Refused,
    RetryLater,
    Verb,
    VxlanPort,
)
from datapath.devices import bridge_and_vxlan
from tests.kernel.datapath_world import (
    Host,
    devices,
)
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(9)
    yield created
    created.remove()


def test_bridge_skips_duplicate_address_detection_of_its_link_local_address() -> None:
    """While that address is tentative, the kernel cannot resolve the neighbours to which it forwards IPv6 packets."""
    host = Host(1)
    try:
        # Detection would outlast the test.
        assert host.sh("sysctl", "-qw", "net.ipv6.conf.default.dad_transmits=1000").returncode == 0
        host.create(*devices(host.number), BridgeAddress("weave", "fd00:7::1/64"))
        show = ("ip", "-6", "addr", "show", "weave", "scope", "link", "-tentative")
        eventually(lambda: "fe80::" in host.sh(*show).stdout, "a usable link-local address")
    finally:
        host.remove()


def test_non_bridge_device_named_weave_is_left_alone(host: Host) -> None:
    host.run(lambda: None)
    assert host.sh("ip", "link", "add", "weave", "type", "veth", "peer", "name", "x").returncode == 0
    result = host.execute(Verb.CREATE, devices(9)[0])
    assert isinstance(result, Refused)
    assert "not a bridge" in result.why
    assert "veth" in host.sh("ip", "-d", "link", "show", "weave").stdout


def test_vxlan_device_creation_is_retried_while_the_bridge_is_missing(host: Host) -> None:
    assert isinstance(host.execute(Verb.CREATE, devices(9)[1]), RetryLater)


def test_vxlan_port_in_use_is_refused_with_a_hint(host: Host) -> None:
    def occupy() -> socket.socket:
        taken = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        taken.bind(("0.0.0.0", 6784))
        return taken

    taken = host.run(occupy)
    host.create(devices(9)[0])
    result = host.execute(Verb.CREATE, devices(9)[1])
    taken.close()
    assert isinstance(result, Refused)
    assert "ss -ulnp" in result.hint


def test_dump_tolerates_a_bridge_that_is_deleted_during_it(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.create(*devices(9))
    observe_port = bridge_and_vxlan.observe_port

    def observe_after_deletion(*arguments: Any) -> VxlanPort | None:
        host.sh("ip", "link", "del", "weave")
        return observe_port(*arguments)

    monkeypatch.setattr(bridge_and_vxlan, "observe_port", observe_after_deletion)
    assert [item for item in host.observe() if isinstance(item, VxlanPort)] == [replace(devices(9)[1], bridge="")]
