"""Tests the rules of an exposed host for Docker's bridge and in iptables."""

import pytest

from core.kernel.nat_objects import NatRules
from datapath.firewall import nat
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall.commands import run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
NAT_RULES = NatRules("weave", ("10.32.0.0/12",), ("10.32.0.0/12",))


def test_an_exposed_host_blocks_the_configured_default_bridge_of_docker(host: Namespace) -> None:
    host.run(lambda: nat.ensure(NAT_RULES))
    assert host.run(lambda: nat.observe(docker_bridge="dock1")) != NAT_RULES
    host.run(lambda: nat.ensure(NAT_RULES, "dock1"))
    assert host.run(lambda: nat.observe(docker_bridge="dock1")) == NAT_RULES
    rules = run(host, f"nft list table inet {nat.TABLE}")
    assert ('iifname "dock1"' in rules, "docker0" in rules) == (True, False)


def test_guarded_subnet_is_observed_and_a_missing_guard_is_noticed(host: Namespace) -> None:
    guarded = NatRules("weave", (), (), closed=("10.61.220.0/22",), guarded=("10.61.220.0/22",))
    host.run(lambda: nat.ensure(guarded))
    assert host.run(nat.observe) == guarded
    run(host, f"nft flush chain inet {nat.TABLE} prerouting")
    assert host.run(nat.observe) != guarded


@pytest.mark.parametrize("device", ["all", "weave"])
def test_redirects_are_disabled_for_the_bridge_alone_and_stay_so(host: Namespace, device: str) -> None:
    def settings() -> list[str]:
        return [run(host, f"sysctl -n net.ipv4.conf.{name}.send_redirects").strip() for name in ("all", "weave", "lan")]

    for name in ("weave", "lan"):
        run(host, f"ip link add {name} type bridge")
    run(host, "sysctl -qw net.ipv4.conf.lan.send_redirects=1")
    host.run(lambda: nat.ensure(NAT_RULES))
    run(host, f"sysctl -qw net.ipv4.conf.{device}.send_redirects=1")
    assert host.run(nat.observe) != NAT_RULES
    host.run(lambda: nat.ensure(NAT_RULES))
    assert (host.run(nat.observe), settings()) == (NAT_RULES, ["0", "0", "1"])
