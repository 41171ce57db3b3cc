"""Tests that the bridge's restrictions are imposed and lifted, and that an administrator's settings survive them."""

from pathlib import Path

import pytest

from core.kernel.bridge_restrictions import Restriction
from core.kernel.nat_objects import NatRules
from datapath.bpf.programs import Programs
from datapath.devices import bridge_hooks, bridge_restrictions
from datapath.netlink.interfaces import addresses, find_created
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.quick]
ALL = tuple(Restriction)
CLOSED = (Restriction.NO_IPV4, Restriction.NO_IPV6)
IFF_MULTICAST = 0x1000


def create_bridge(*commands: str) -> None:
    run("sysctl -q net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0")
    run("ip link add weave up type bridge")
    for command in commands:
        run(command)


def settings() -> tuple[str, str, bool, str]:
    """Return the bridge's `rp_filter`, `disable_ipv6`, multicast flag and alias."""
    bridge = find_created("weave")
    files = ("ipv4/conf/weave/rp_filter", "ipv6/conf/weave/disable_ipv6")
    rp_filter, disable_ipv6 = (Path("/proc/sys/net", file).read_text().strip() for file in files)
    return rp_filter, disable_ipv6, bool(bridge.flags & IFF_MULTICAST), bridge.alias


def change_to(wanted: tuple[Restriction, ...], programs: Programs) -> None:
    bridge_restrictions.ensure(find_created("weave"), wanted, programs)
    assert bridge_restrictions.are_in_force(find_created("weave"), wanted, programs)


@in_new_namespace
def test_restrictions_are_recorded_in_the_alias_and_lifted_one_by_one(programs: Programs) -> None:
    create_bridge()
    assert not bridge_restrictions.are_in_force(find_created("weave"), CLOSED, programs)
    change_to(ALL, programs)
    assert settings() == ("2", "1", False, "weave-restricted:ipv4,ipv6,multicast")
    assert not bridge_restrictions.are_in_force(find_created("weave"), CLOSED, programs)
    change_to(CLOSED, programs)
    assert settings() == ("2", "1", True, "weave-restricted:ipv4,ipv6")
    change_to((), programs)
    assert settings() == ("0", "0", True, "")


@pytest.mark.parametrize(
    "command",
    [
        "sysctl -q net.ipv4.conf.weave.rp_filter=2",
        "sysctl -q net.ipv4.conf.weave.rp_filter=1",
        "sysctl -q net.ipv6.conf.weave.disable_ipv6=1",
        "ip link set weave multicast off",
        "ip link set weave alias overlay",
    ],
)
@in_new_namespace
def test_setting_of_an_administrator_is_kept(command: str, programs: Programs) -> None:
    create_bridge(command)
    before = settings()
    change_to(ALL, programs)
    change_to((), programs)
    assert settings() == before


@in_new_namespace
def test_ipv6_is_disabled_only_while_the_programs_may_miss_a_frame(programs: Programs) -> None:
    create_bridge()
    change_to(CLOSED, programs)
    assert settings() == ("2", "1", True, "weave-restricted:ipv4,ipv6")
    bridge_hooks.ensure(find_created("weave"), programs)
    change_to(CLOSED, programs)
    assert settings() == ("2", "0", True, "weave-restricted:ipv4")
    run("tc filter add dev weave ingress protocol ipv6 u32 match u32 0 0")
    change_to(CLOSED, programs)
    assert settings()[1] == "1"


@in_new_namespace
def test_strict_filter_of_the_whole_host_is_not_loosened(programs: Programs) -> None:
    create_bridge("sysctl -q net.ipv4.conf.all.rp_filter=1")
    change_to(CLOSED, programs)
    assert settings()[0] == "0"


@in_new_namespace
def test_settings_that_were_tightened_meanwhile_are_kept(programs: Programs) -> None:
    create_bridge()
    change_to(CLOSED, programs)
    run("sysctl -q net.ipv4.conf.weave.rp_filter=1 net.ipv6.conf.all.disable_ipv6=1")
    change_to((), programs)
    assert settings() == ("1", "1", True, "")


@pytest.mark.parametrize(
    ("mode", "address", "needed"),
    [(0, "", ALL), (3, "", ALL), (0, "fe80::1/64", ()), (0, "fd00::ff:fe00:1/64", ()), (0, "169.254.1.1/16", ())],
)
@in_new_namespace
def test_only_the_kernels_own_address_does_not_count(mode: int, address: str, needed: tuple[Restriction, ...]) -> None:
    create_bridge("ip link set weave down", f"sysctl -q net.ipv6.conf.weave.addr_gen_mode={mode}")
    for command in ("add port up master weave type veth peer name end", "set end up", "set weave up"):
        run(f"ip link {command}")
    eventually(lambda: addresses(find_created("weave").index), "the link-local address")
    if address:
        run(f"ip address add {address} dev weave")
    assert bridge_restrictions.needed(find_created("weave"), None) == needed


@in_new_namespace
def test_address_added_by_hand_counts_beside_one_for_a_service() -> None:
    create_bridge("ip address add 10.32.0.3/12 dev weave label weave:expose")
    rules = NatRules("weave", (), (), closed=("10.32.0.0/12",))
    assert bridge_restrictions.needed(find_created("weave"), rules) == (Restriction.NO_MULTICAST, Restriction.NO_IPV6)
    run("ip address add 10.47.255.9/12 dev weave")
    assert bridge_restrictions.needed(find_created("weave"), rules) == ()
