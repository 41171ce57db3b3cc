"""Tests that this release and the previous one take over each other's tables, and lose nothing in them."""

import sys
from pathlib import Path

from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall import every_table
from tests.kernel.firewall.commands import run
from tests.kernel.firewall.every_table import EGRESS
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import PREVIOUS, ROOT, released_weave

pytestmark = NEEDS_PRIVILEGES
RETURN_TABLE = "inet weave-return-10.32.0.9-020000000007"
CLIENT, DENIED = "198.51.100.7 . 4000 . 53", "tcp . 10.32.0.1 . 192.0.2.7 . 443"
PREAMBLE = f"""
from dataclasses import replace
from core.kernel.anti_spoofing import *
from core.kernel.nat_objects import *
from core.kernel.policy_objects import *
from core.services.health_checks import ReturnPath
from datapath.firewall import agent_ports, egress_policy, nat, overlay_firewall, return_path, services
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows
cache, bridges = NftablesCache(), agent_ports.{every_table.BRIDGES!r}
nat_rules, listeners, ports = {every_table.NAT_RULES!r}, {every_table.SERVICES!r}, {every_table.AGENT_PORTS!r}
"""
READ = """
assert replace(nat.observe(), is_intact=True) == nat_rules, nat.observe()
assert services.installed_listeners("weave") == listeners.listeners
assert [replace(it, is_intact=True) for it in agent_ports.observe(bridges, cache)] == [ports]
assert overlay_firewall.observe().trusted == ("192.0.2.7",)
"""
WRITE = f"""
nat.ensure(nat_rules)
services.ensure(listeners, "weave", cache, StaleUdpFlows())
agent_ports.ensure(ports, bridges, cache)
egress_policy.ensure(EgressFirewall(*{(EGRESS.networks, EGRESS.sources, EGRESS.rules)!r}), "weave")
overlay_firewall.ensure(6784)
assert [it.why for it in return_path.ensure("/proc/self/ns/net", ({every_table.PATH!r},))] == [""]
"""
ARE_INTACT = """
tables = (nat.observe(), overlay_firewall.observe(), egress_policy.observe("weave", cache))
assert all(it.is_intact for it in (*tables, *agent_ports.observe(bridges, cache))), tables
"""


def execute(host: Namespace, source: Path, code: str) -> None:
    result = host.sh("env", f"PYTHONPATH={source}", sys.executable, "-P", "-c", PREAMBLE + code)
    assert result.returncode == 0, result.stderr


def test_upgrade_and_step_back_read_the_settings_and_keep_the_sets(host: Namespace, tmp_path: Path) -> None:
    previous = Path(released_weave(PREVIOUS, tmp_path)).parent
    every_table.prepare(host)
    execute(host, previous, WRITE + 'overlay_firewall.allow("trusted", "192.0.2.7")')
    run(host, f"nft add element {RETURN_TABLE} clients {{ {CLIENT} }}")
    run(host, f"nft add element inet weave-policy refused4 {{ {DENIED} }}")
    run(host, "sysctl -w net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0")
    execute(host, ROOT, READ + WRITE + READ + ARE_INTACT)
    assert "192.0.2.7 . 443" in run(host, "nft list set inet weave-policy refused4")
    execute(host, previous, READ + WRITE + READ)
    assert "iifkind" not in run(host, "nft list table inet weave-forwarding"), "its rules must replace ours"
    assert CLIENT in run(host, f"nft list set {RETURN_TABLE} clients")
