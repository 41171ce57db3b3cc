"""Tests that the rules against strangers and local users leave other traffic alone."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import NatRules
from datapath.firewall import agent_ports, forwarding, nat
from datapath.firewall.agent_ports import ContainerBridges
from datapath.firewall.nftables_cache import NftablesCache
from tests.kernel.datapath_world import Namespace, ip
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [NEEDS_PRIVILEGES, pytest.mark.quick]
SOURCES = ("10.0.0.0-10.255.255.255",)
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")


@pytest.fixture
def neighbours(host: Namespace) -> Iterator[dict[str, Namespace]]:
    """A machine at `.2` on each interface of the host, whose default route uses `uplink`."""
    subnets = {"uplink": "203.0.113", "campus": "198.51.100", "lan": "10.1.0", "weave": "192.0.2"}
    machines = {name: Namespace() for name in subnets}
    try:
        for name, subnet in subnets.items():
            ip(host, f"link add {name} up type veth peer name eth0 netns {machines[name].name}")
            ip(host, f"address add {subnet}.1/24 dev {name}")
            ip(machines[name], "link set eth0 up", f"address add {subnet}.2/24 dev eth0")
            ip(machines[name], f"route add default via {subnet}.1")
        ip(host, "route add default via 203.0.113.2")
        # A new namespace inherits this setting.
        host.sh("sysctl", "-w", "net.ipv4.ip_forward=0")
        yield machines
    finally:
        for machine in machines.values():
            machine.remove()


def pings(machine: Namespace, address: str) -> bool:
    return machine.sh("ping", "-nc1", "-W1", address).returncode == 0


def test_forwarding_is_restricted_only_on_uplinks(host: Namespace, neighbours: dict[str, Namespace]) -> None:
    host.run(lambda: forwarding.ensure((4,), NatRules("weave", (), (), sources=SOURCES)))
    assert pings(neighbours["campus"], "10.1.0.2")
    assert not pings(neighbours["uplink"], "10.1.0.2")


def test_exposed_public_subnet_is_routed_for_everybody(host: Namespace, neighbours: dict[str, Namespace]) -> None:
    host.run(lambda: nat.ensure(NatRules("weave", ("192.0.2.0/24",), (), sources=SOURCES)))
    assert pings(neighbours["uplink"], "192.0.2.2")


@pytest.mark.usefixtures("neighbours")
def test_users_reach_other_servers_on_a_custom_port(host: Namespace) -> None:
    def write() -> None:
        wanted = AgentPortFirewall(443, ("10.1.0.2",), blocks_accounts=True)
        with closing(NftablesCache()) as cache:
            agent_ports.ensure(wanted, ContainerBridges(("weave",)), cache)

    def sends_to(address: str) -> bool:
        return host.sh(*NOBODY, "bash", "-c", f"echo >/dev/udp/{address}/443").returncode == 0

    host.run(write)
    assert sends_to("203.0.113.2")
    assert not sends_to("10.1.0.2")
