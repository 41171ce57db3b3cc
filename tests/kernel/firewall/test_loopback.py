"""Tests the sysctl that lets loopback clients reach containers. `test_services.py` sends packets through the rules."""

import subprocess

from datapath.firewall import loopback
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def routes_loopback_clients() -> bool:
    return subprocess.run(("ip", "route", "get", "10.32.0.2", "from", "127.0.0.1"), capture_output=True).returncode == 0


@in_new_namespace
def test_loopback_source_is_routed_only_while_the_setting_is_on() -> None:
    run("ip link set lo up")
    run("ip address add 10.32.0.1/12 dev eth0")
    # A new namespace may inherit this from a host that runs kube-proxy.
    for device in ("all", "eth0"):
        loopback.route(device, is_on=False)
    for is_on in (True, False):
        assert [loopback.route("eth0", is_on=is_on) for _ in range(2)] == [True, False]
        assert loopback.is_routed("eth0") == routes_loopback_clients() == is_on


@in_new_namespace
def test_missing_bridge_needs_no_repair() -> None:
    assert (loopback.is_routed("weave"), loopback.route("weave", is_on=False)) == (True, False)
