"""Tests which bridges the table `weave-agent-ports` keeps away from the agent's ports."""

from core.kernel.anti_spoofing import AgentPortFirewall
from datapath.firewall import agent_ports, nftables
from datapath.firewall.agent_ports import ContainerBridges
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace
from tests.kernel.firewall.commands import run
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
PORTS = AgentPortFirewall(6783, ("192.0.2.7",))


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


def test_a_quote_in_the_name_of_a_bridge_breaks_no_rule(host: Namespace) -> None:
    assert filtered_bridges(host, ContainerBridges(('we"ave', "docker0"))) == ["docker0", 'we"ave']


def test_bridge_of_nomad_is_recognised_by_its_name(host: Namespace) -> None:
    run(host, "ip link add nomad up type bridge")
    assert filtered_bridges(host, ContainerBridges(("weave",))) == ["nomad", "weave"]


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
