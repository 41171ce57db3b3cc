"""Tests the advice for a relayed pair on a host that is neither of the two."""

from core.views.direct_link_advice import DirectLinkAdvice
from tests.unit.core.views.linked_hosts import LinkedHosts, star

DOCTOR = "only home1 and home2 know whether they dial each other, and why that fails: run 'weave doctor' on both"


def advice(network: LinkedHosts) -> list[str]:
    findings = DirectLinkAdvice(*network.seen_from("vps")).for_pair(network.peers["home1"], network.peers["home2"])
    return [f"{finding.message}: {finding.advice}" for finding in findings]


def homes(*addresses: str) -> LinkedHosts:
    network = LinkedHosts(("vps", "home1", "home2"), ())
    for name, address in zip(("home1", "home2"), addresses, strict=True):
        network.addresses[name] = address
        network.link(name, "vps")
        network.put_behind_nat(name)
    return network


def test_without_a_known_nat_it_refers_to_the_doctors_of_the_two_hosts() -> None:
    assert advice(star(2)) == [DOCTOR]


def test_each_command_names_the_host_on_which_to_run_it() -> None:
    first, second, punching, last = advice(homes("203.0.113.1", "203.0.113.2"))
    assert first.startswith("home1 is behind a NAT at 203.0.113.1: for a direct link, forward TCP 6783")
    assert first.endswith("run 'weave connect 203.0.113.1:6783' on home2")
    assert second.endswith("run 'weave connect 203.0.113.2:6783' on home1")
    assert "home1 lacks --hole-punching" in punching
    assert "home2 lacks --hole-punching" in punching
    assert "this host" not in first + second + punching
    assert last == DOCTOR


def test_hole_punching_is_advised_only_where_it_is_lacking() -> None:
    network = homes("203.0.113.1", "203.0.113.2")
    network.launch("home1", punches_holes=True)
    assert "home1" not in advice(network)[2]
    network.launch("home2", punches_holes=True)
    assert advice(network)[2].endswith("no attempt has led to a link yet: run 'weave why home2' on home1")


def test_hosts_behind_one_nat_or_private_ones_get_no_advice_to_punch_holes() -> None:
    same_site = advice(homes("203.0.113.1", "203.0.113.1"))
    assert same_site[0].startswith("both hosts are behind the NAT at 203.0.113.1")
    assert "punching" not in "".join(same_site + advice(homes("10.0.0.1", "10.0.0.2")))
