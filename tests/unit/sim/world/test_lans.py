"""Tests the model of LANs that use the same private range."""

from sim.world.addresses import Addresses
from sim.world.lans import Lans


def test_hosts_without_a_lan_share_none_and_report_no_addresses() -> None:
    lans = Lans(Addresses())
    for host, lan in enumerate(("home", "home", "office")):
        lans.join(host, lan)
    assert [lans.are_shared(*pair) for pair in ((0, 1), (0, 2), (0, 3), (3, 4))] == [True, False, False, False]
    assert (lans.underlay(0).addresses, lans.underlay(3)) == (("10.0.0.1/16",), None)


def test_host_with_a_remote_hosts_address_receives_its_packets_only_from_the_same_lan() -> None:
    lans = Lans(Addresses())
    for host, lan in enumerate(("home", "home", "office")):
        lans.join(host, lan)
    lans.join(3, "office", also_at=(0,))
    assert [lans.reached(source, 0) for source in (1, 2, 4)] == [0, 3, 0]
