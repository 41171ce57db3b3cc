"""Writes each of our tables beside a set of nft 1.1.2 or later, on which older versions crash."""

import re
import signal
import threading
from collections.abc import Callable

import pytest

from adapters.shared.weave_net import firewall
from adapters.tools.migration.switch import temporary_rules
from core.kernel.anti_spoofing import AgentPortFirewall
from core.kernel.nat_objects import Listener, NatRules, Services
from core.kernel.policy_objects import EgressFirewall
from core.policy.coverage import CoveredStart
from core.services.health_checks import ReturnPath
from datapath.firewall import (
    agent_ports,
    dns_redirect,
    egress_policy,
    forwarding,
    gateway_bridge,
    nat,
    nftables,
    overlay_firewall,
    return_path,
    services,
)
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.published_ports import PortsTable
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from datapath.migration import gateway_uplink
from datapath.port_hold import PortHold
from tests.kernel.datapath_world import Namespace, ip
from tests.support import debian_root
from tests.support.download_cache import UnavailableError
from tests.support.feature_probes import has_nftables_family
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import ROOT

pytestmark = NEEDS_PRIVILEGES
OWN, SUBNETS = "10.32.0.9", ("10.32.0.0/12",)
LISTENERS = (Listener("tcp", "", 80, (("10.32.0.1", 80),)),)
NAT_RULES = NatRules("weave", SUBNETS, SUBNETS)
BRIDGES = agent_ports.ContainerBridges(("weave",))
PATH = ReturnPath("", "web 1", f"{OWN}/12", "02:00:00:00:00:07", "10.32.0.7", 53)
WRITERS: dict[str, Callable[[str], object]] = {
    "inet weave-agent-ports": lambda _: agent_ports.ensure(AgentPortFirewall(6783, ()), BRIDGES, NftablesCache()),
    "inet weave-edge": lambda _: nat.ensure(NAT_RULES),
    "arp weave-edge": lambda _: nat.ensure(NAT_RULES),
    "bridge weave-edge": lambda _: nat.ensure(NAT_RULES),
    "bridge weave-hold": lambda _: PortHold().update([CoveredStart("vethwepl1", "", has_policies=False)]),
    "inet weave-forwarding": lambda _: enable_forwarding(),
    "inet weave-gateway": lambda netns: gateway_uplink.ensure(netns, "weave"),
    "inet weave-guard": lambda _: overlay_firewall.ensure(6784, ()),
    "inet weave-gwbridge": lambda netns: gateway_bridge.set_rules(netns, OWN, "172.18.0.2", {"tcp": (80,)}),
    "inet weave-import": lambda _: firewall.block(6783),
    "inet weave-names": lambda _: dns_redirect.RedirectTable().ensure((OWN,), "docker0", ""),
    "inet weave-policy": lambda _: egress_policy.ensure(EgressFirewall(SUBNETS, (), ()), "weave"),
    "inet weave-ports": lambda _: PortsTable("weave").ensure(LISTENERS),
    "inet weave-return-10.32.0.9-020000000007": lambda netns: return_path.ensure(netns, (PATH,)),
    "inet weave-services": lambda _: services.ensure(Services(LISTENERS), "weave", NftablesCache(), StaleUdpFlows()),
}
"""By table, a function that writes it in the calling thread's namespace, whose path it gets."""


def enable_forwarding() -> None:
    # A new namespace may inherit the setting.
    forwarding.SWITCHES[4].write_text("0")
    forwarding.ensure((4,), NAT_RULES)


@pytest.fixture
def newer(host: Namespace, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], str]:
    """Runs the newer nft on a host that has one of its sets, and a linked bridge."""
    if reason := debian_root.why_none():
        pytest.skip(f"no newer nft: {reason}")
    try:
        command = debian_root.nft("trixie")
    except UnavailableError as error:
        pytest.skip(f"no newer nft: {error}")

    def run(script: str) -> str:
        result = host.sh(*command, script)
        assert result.returncode == 0, result.stderr
        return result.stdout

    run("table inet theirs { set banned { type ipv4_addr; }; }")
    if host.sh("nft", "list", "ruleset").returncode != -signal.SIGSEGV:
        pytest.skip("the nft of this machine does not crash on newer sets")
    monkeypatch.setattr(nftables, "_has_crashed", threading.Event())
    ip(host, "link add weave up type bridge", f"addr add {OWN}/12 dev weave", "link add lan up type bridge")
    ip(host, "link add vethwebllan master weave type veth peer vethwebglan", "link set vethwebglan master lan")
    return run


@pytest.mark.parametrize("table", WRITERS)
def test_table_is_written_and_removed(host: Namespace, newer: Callable[[str], str], table: str) -> None:
    family, name = table.split()
    if not has_nftables_family(family):
        pytest.skip(f"this kernel lacks the nftables family {family}")
    host.run(lambda: WRITERS[table](host.path))
    assert " hook " in newer(f"list table {table}")
    assert host.run(lambda: nftables.remove_table(family, name))
    assert table not in newer("list tables")


def test_table_that_the_newer_nft_has_written_is_replaced_in_its_own_family(
    host: Namespace, newer: Callable[[str], str]
) -> None:
    newer("table ip same { set saved { type ipv4_addr; }; }; table inet same { chain other { }; }")
    script = "table ip same { chain ours { ip saddr 192.0.2.1 drop; }; }"
    host.run(lambda: nftables.define_table("ip", "same", script))
    assert re.findall(r"(?:set|chain) (\w+)", newer("list ruleset")) == ["banned", "other", "ours"]


def test_migration_lifts_its_blocks(host: Namespace, newer: Callable[[str], str]) -> None:
    def migrate() -> str:
        with temporary_rules():
            firewall.block(6783)
            firewall.block_dns("172.17.0.1:53")
            return newer("list table inet weave-import")

    assert host.run(migrate).count(" drop") == 3
    assert newer("list tables") == "table inet theirs\n"


def test_every_module_that_defines_a_table_has_a_writer_here() -> None:
    sources = (path.read_text("utf-8") for path in ROOT.glob("datapath/**/*.py"))
    names = {name for text in sources if ".define_table(" in text for name in re.findall(r'"(weave-[a-z-]+)', text)}
    assert names == {re.sub(r"[0-9].*", "", table.split()[1]) for table in WRITERS}
