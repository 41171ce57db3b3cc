"""Tests the agent's nftables tables: a failed write raises an alarm, and the rules cover the right bridges."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import NatRules
from datapath.firewall import agent_ports, iptables_accept, nat, nftables
from datapath.firewall.agent_ports import ContainerBridges
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.waiting import eventually

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
NAT_RULES = NatRules("weave", ("10.32.0.0/12",), ("10.32.0.0/12",))
PORTS = AgentPortFirewall(6783, ("192.0.2.7",))
FAILING_NFT = """#!/bin/sh
if [ -e "$0.fails" ]; then echo "Error: Could not process rule: Cannot allocate memory" >&2; exit 1; fi
exec {nft} "$@"
"""


@pytest.fixture
def host() -> Iterator[Namespace]:
    namespace = Namespace()
    yield namespace
    namespace.remove()


def run(host: Namespace, *commands: str) -> str:
    results = [host.sh(*command.split()) for command in commands]
    assert [result.stderr for result in results if result.returncode] == []
    return results[-1].stdout


def filtered_bridges(host: Namespace, bridges: ContainerBridges) -> list[str]:
    """Write the table `weave-agent-ports`, and return its bridges."""

    def write() -> list[str]:
        cache = NftablesCache()
        agent_ports.ensure(PORTS, bridges, cache)
        assert agent_ports.observe(bridges, cache) == (PORTS,)
        cache.close()
        items = nftables.list_table("inet", agent_ports.TABLE) or []
        return sorted(next(item["set"]["elem"] for item in items if item.get("set", {}).get("name") == "bridges"))

    return host.run(write)


def test_failed_nftables_write_raises_an_alarm_until_it_succeeds(tmp_path: Path) -> None:
    nft, fails = tmp_path / "nft", tmp_path / "nft.fails"
    nft.write_text(FAILING_NFT.format(nft=shutil.which("nft")))
    nft.chmod(0o755)
    fails.touch()
    with quiet_lab(lab_file(f"wnft{os.getpid()}", "A", launch=None)) as lab:
        world = World(lab)
        world.run("A", "sh", "-c", f"PATH={tmp_path}:$PATH weave launch --dns-listen-address= --docker-api=")

        def alarms() -> str:
            return world.weave("A", "report", "-f", "{{json .Weavenet.Alarms}}")

        eventually(lambda: "agent-ports: nft: Error: Could not process rule: Cannot allocate memory" in alarms())
        assert (
            "load the modules"
            not in world.try_to("A", "env", f"PATH={tmp_path}:{os.environ['PATH']}", "weave", "doctor").stdout
        )
        fails.unlink()
        eventually(lambda: "nft" not in alarms())
        world.run("A", "nft", "list", "table", "inet", agent_ports.TABLE)


def test_a_quote_in_the_name_of_a_bridge_breaks_no_rule(host: Namespace) -> None:
    assert filtered_bridges(host, ContainerBridges(('we"ave', "docker0"))) == ["docker0", 'we"ave']


def test_agent_port_firewall_covers_reported_bridges_except_underlay_ones(host: Namespace) -> None:
    names = ("shop", "lan", "to-peer", "uplink")
    run(host, *(f"ip link add {name} up type bridge" for name in (*names, "unreported")))
    run(host, "ip link add port master shop type veth", "ip link add nic master lan type vxlan id 1 dstport 4789")
    run(host, "ip addr add 192.0.2.1/24 dev to-peer", "ip route add default dev uplink")
    assert filtered_bridges(host, ContainerBridges(("weave",), names)) == ["shop", "weave"]
    assert filtered_bridges(host, ContainerBridges(("weave",))) == ["shop", "weave"], (
        "the bridge must stay covered while its runtime is down"
    )
    run(host, "ip link del shop")
    assert filtered_bridges(host, ContainerBridges(("weave",))) == ["weave"]


def test_an_exposed_host_blocks_the_configured_default_bridge_of_docker(host: Namespace) -> None:
    host.run(lambda: nat.ensure(NAT_RULES))
    assert host.run(lambda: nat.observe(docker_bridge="dock1")) != NAT_RULES
    host.run(lambda: nat.ensure(NAT_RULES, "dock1"))
    assert host.run(lambda: nat.observe(docker_bridge="dock1")) == NAT_RULES
    rules = run(host, f"nft list table inet {nat.TABLE}")
    assert ('iifname "dock1"' in rules, "docker0" in rules) == (True, False)


def test_legacy_mark_only_accept_rule_is_replaced_after_an_upgrade(host: Namespace) -> None:
    run(host, "iptables-nft -P FORWARD DROP")
    host.run(lambda: nat.ensure(NAT_RULES))
    assert host.sh("iptables-nft", "-A", "FORWARD", *iptables_accept.MARK_ALONE.args).returncode == 0
    assert host.run(nat.observe) != NAT_RULES
    host.run(lambda: nat.ensure(NAT_RULES))
    assert host.run(nat.observe) == NAT_RULES
    rules = run(host, "iptables-nft -S FORWARD").splitlines()[1:]
    assert [rule.split()[2:4] for rule in rules] == [["-o", "weave"], ["-i", "weave"]]
