"""Tests the warning about guests on a bridge against a real firewall: its remedy restores the LAN, and ends it."""

import re
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.support.feature_probes import has_br_netfilter
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(not shutil.which("iptables-nft"), reason="iptables is not installed"),
    pytest.mark.skipif(not has_br_netfilter(), reason="br_netfilter is not loaded"),
]
CHECK = "from datapath.checks.bridged_guests import *; print(*(item.advice for item in guest_findings('weave')))"
HOST = """
mount -t tmpfs tmpfs /run; ip link add br0 up type bridge
for machine in 1:eth0 2:vnet0; do
    name=m${machine%:*}; ip netns add $name; ip link add ${machine#*:} master br0 up type veth peer name nic netns $name
    ip -n $name addr add 198.18.7.${machine%:*}/24 dev nic; ip -n $name link set nic up
done
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables; iptables-nft -P FORWARD DROP
"""
PROXMOX_FIREWALL = """
ip link add fwbr100i0 up type bridge; ip link set vnet0 master fwbr100i0
ip link add fwpr100p0 master br0 up type veth peer name fwln100i0; ip link set fwln100i0 master fwbr100i0 up
"""


def after_boot(*commands: str) -> tuple[bool, str]:
    """Run commands on a new host; return whether the LAN then reaches the guest, and the check's advice."""
    ping = "ip netns exec m1 ping -c1 -w2 198.18.7.2 >/dev/null && echo yes || echo no"
    script = "\n".join((HOST, *commands, ping, shlex.join((sys.executable, "-c", CHECK))))
    output = subprocess.check_output(("unshare", "--net", "--mount", "sh", "-ec", script), text=True)
    answer, _, advice = output.partition("\n")
    return answer == "yes", advice.strip()


def unit_commands(advice: str) -> list[str]:
    return re.findall(r"'ExecStart=([^']+)'", advice)


@pytest.mark.parametrize("setup", ["", PROXMOX_FIREWALL], ids=["plain", "proxmox"])
def test_commands_of_the_advised_unit_restore_the_lan_and_end_the_warning(setup: str) -> None:
    is_reached, advice = after_boot(setup)
    assert not is_reached
    assert after_boot(setup, *unit_commands(advice)) == (True, "")


def test_advice_keeps_the_firewall_of_a_proxmox_guest_in_effect() -> None:
    setup = (PROXMOX_FIREWALL, "iptables-nft -A FORWARD -m physdev --physdev-in fwln+ -p icmp -j DROP")
    assert after_boot(*setup, *unit_commands(after_boot(*setup)[1])) == (False, "")


@pytest.mark.parametrize("name", ["weave", "docker0"])
def test_our_bridge_and_dockers_are_left_out(name: str) -> None:
    assert after_boot(f"ip link set br0 down; ip link set br0 name {name}; ip link set {name} up")[1] == ""
