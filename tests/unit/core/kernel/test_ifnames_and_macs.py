"""Tests the device names and MAC addresses that are derived for container interfaces."""

from core.kernel.ifnames_and_macs import host_ifname, inner_ifname, mac_of
from tests.unit.core.playbook import HIGH, LOW, ME


def test_device_names_are_distinct_and_fit_the_limit_of_linux() -> None:
    interfaces = (("c", "1eth"), ("c1", "eth"), ("f" * 64, "ethwe"))
    names = {name_of(*interface) for interface in interfaces for name_of in (host_ifname, inner_ifname)}
    assert [len(name) for name in names] == [15] * 6


def test_mac_addresses_are_locally_administered_unicast_and_differ_between_hosts() -> None:
    macs = {mac_of(peer, f"c{number}", "ethwe") for peer in (LOW, HIGH) for number in range(20)}
    assert len(macs) == 40
    assert {int(mac[:2], 16) & 0b11 for mac in macs} == {0b10}


def test_derived_values_never_change_because_an_upgraded_agent_must_find_its_devices() -> None:
    assert (host_ifname("c1", "ethwe"), mac_of(ME, "c1", "ethwe")) == ("vethwepl5dc024a", "26:5a:5b:92:e7:03")
