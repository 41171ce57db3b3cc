"""Writes each of our nftables tables, with every feature that changes its rules."""

from collections.abc import Callable
from contextlib import closing

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import Listener, NatRules, Services
from core.kernel.policy_objects import EgressFirewall, EgressRule, EgressRules, GuardedPorts, SetId
from core.policy.coverage import CoveredStart
from core.services.health_checks import ReturnPath
from datapath.firewall import (
    agent_ports,
    dns_redirect,
    egress_policy,
    forwarding,
    gateway_bridge,
    nat,
    overlay_firewall,
    return_path,
    services,
)
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.published_ports import PortsTable
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from datapath.migration import gateway_uplink, router_block
from datapath.port_hold import PortHold
from tests.kernel.datapath_world import Namespace, ip

OWN, SUBNETS = "10.32.0.9", ("10.32.0.0/12", "fd00:32::/64")
NAT_RULES = NatRules(
    "weave",
    SUBNETS,
    SUBNETS,
    local=("10.32.0.0-10.32.3.255",),
    closed=("10.40.2.0/24", "10.61.220.0/22"),
    guarded=("10.61.220.0/22",),
    hidden_from_vpn=("10.32.0.7", "fd00:32::7"),
    nested=("10.40.2.9/24",),
    enclosed=(("10.40.2.0/24", OWN),),
    sources=("10.0.0.0-10.255.255.255", "203.0.113.7-203.0.113.7", "fc00::-fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
    unexposed=("10.48.0.0/14",),
)
SERVICES = Services(
    (
        Listener("tcp", "", 80, (("10.32.0.1", 80), ("10.32.0.2", 80)), keeps_client_address=True),
        Listener("tcp", OWN, 5432, (("192.0.2.50", 5432),)),
        Listener("tcp", "192.0.2.1", 443, (("10.32.0.1", 443),), keeps_client_address=True, is_limited=True),
        Listener("udp", "", 53, (("10.32.0.3", 53), ("fd00:32::3", 53)), spares_loopback=True),
    )
)
PORTS = (Listener("tcp", "", 8080, (("10.32.0.1", 80),)),)
AGENT_PORTS = AgentPortFirewall(6783, ("192.0.2.7", "2001:db8::7"), blocks_accounts=True)
BRIDGES = agent_ports.ContainerBridges(("docker0", "weave"), without_ipv4=("weave",))
EGRESS = EgressFirewall(
    SUBNETS,
    (("10.32.0.1", SetId(7)),),
    (EgressRules(SetId(7), (EgressRule(False, "192.0.2.7/32"), EgressRule(True, "0.0.0.0/0", 6, 80, 90))),),
    covers_host=True,
    guarded=(
        GuardedPorts("::", 6, 5432, 80, 1, (), admits_host=True),
        GuardedPorts("::", 6, 8443, 443, 1, (), admits_host=True),
        GuardedPorts("192.0.2.1", 17, 8000, 7000, 10, ("198.51.100.0-198.51.100.255",), admits_host=False),
    ),
)
PATH = ReturnPath("", "web 1", f"{OWN}/12", "02:00:00:00:00:07", "10.32.0.7", 53)

WRITERS: dict[str, Callable[[str], object]] = {
    "inet weave-agent-ports": lambda _: _with_cache(lambda cache: agent_ports.ensure(AGENT_PORTS, BRIDGES, cache)),
    "inet weave-edge": lambda _: nat.ensure(NAT_RULES),
    "arp weave-edge": lambda _: nat.ensure(NAT_RULES),
    "bridge weave-edge": lambda _: nat.ensure(NAT_RULES),
    "bridge weave-hold": lambda _: PortHold().update([CoveredStart("vethwepl1", "", has_policies=False)]),
    "inet weave-forwarding": lambda _: forwarding.ensure((4, 6), NAT_RULES),
    "inet weave-gateway": lambda netns: gateway_uplink.ensure(netns, "weave"),
    "inet weave-guard": lambda _: overlay_firewall.ensure(6784, ("192.0.2.7",)),
    "inet weave-gwbridge": lambda netns: gateway_bridge.set_rules(netns, OWN, "192.0.2.1", {"udp": (53,)}, True),
    "inet weave-import": lambda _: router_block.drop("tcp dport 6783"),
    "inet weave-names": lambda _: dns_redirect.RedirectTable().ensure((OWN,), "docker0", OWN),
    "inet weave-policy": lambda _: egress_policy.ensure(EGRESS, "weave"),
    "inet weave-ports": lambda _: PortsTable("weave").ensure(PORTS),
    "inet weave-return-10.32.0.9-020000000007": lambda netns: return_path.ensure(netns, (PATH,)),
    "inet weave-services": lambda _: _with_cache(lambda it: services.ensure(SERVICES, "weave", it, StaleUdpFlows())),
}
"""By table, a function that writes it in the calling thread's namespace, whose path it gets."""


def prepare(host: Namespace) -> None:
    """Give a host our bridge, a linked bridge that is its uplink, and Docker's bridge."""
    ip(
        host,
        "link add weave index 101 address 02:00:00:00:00:09 up type bridge",
        f"addr add {OWN}/12 dev weave",
        "link add lan index 102 address 02:00:00:00:01:09 up type bridge",
        "addr add 192.0.2.1/24 dev lan",
        "route add default dev lan metric 100",
        "link add docker0 index 103 address 02:00:00:00:02:09 up type bridge",
        "link add vethwebllan index 104 master weave type veth peer vethwebglan index 105",
        "link set vethwebglan master lan",
    )
    # A new namespace may inherit these settings.
    assert host.sh("sysctl", "-w", "net.ipv4.ip_forward=0", "net.ipv6.conf.all.forwarding=0").returncode == 0


def _with_cache(write: Callable[[NftablesCache], object]) -> None:
    with closing(NftablesCache()) as cache:
        write(cache)
