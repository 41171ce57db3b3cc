"""Tables whose size other programs control are filtered before they are parsed."""

import ipaddress
import socket
from collections.abc import Iterator

import pytest
from pyroute2.netlink import nlmsg_base
from pyroute2.netlink.rtnl import RTM_NEWROUTE
from pyroute2.netlink.rtnl.fibmsg import FR_ACT_BLACKHOLE

from core.kernel.anti_spoofing import AgentPortFirewall
from datapath.checks.policy_routing import routing_findings
from datapath.devices import routes
from datapath.netlink import client, interfaces, xfrm
from tests.kernel.datapath_world import PORT, Host, Namespace, endpoint
from tests.kernel.flows_world import (
    FEW,
    MANY,
    ONE,
    OWN,
    OWN_IPV6,
    REMOTE,
    exposed_host,
    ip,
    results_of,
)
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def host() -> Iterator[Host]:
    yield from exposed_host()


def test_the_start_and_the_doctor_parse_only_routes_that_overlap(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    ip(host, *(f"route add {ipaddress.ip_address('198.18.0.0') + number} dev eth0" for number in range(MANY)))
    ip(host, *(f"route add 2001:db8:{number:x}::/48 dev eth0" for number in range(MANY)))
    ip(host, "route add 10.47.255.0/24 dev eth0", "route add 2001:db9::/64 dev eth0")
    decoded, parsed = results_of(monkeypatch, nlmsg_base, "decode"), results_of(monkeypatch, interfaces, "_parse_route")

    def overlap(subnet: str) -> str | None:
        return host.run(lambda: routes.overlapping_route(subnet, ignore_device="weave"))

    assert overlap("10.32.0.0/12") == "10.47.255.0/24 dev eth0"
    assert overlap("2001:db9::/48") == "2001:db9::/64 dev eth0"
    assert overlap("10.48.0.0/12") is None
    (finding,) = host.run(lambda: list(routing_findings("weave")))
    assert "are routed via eth0" in finding.result
    assert len(decoded) + len(parsed) < FEW


def test_observing_reads_no_foreign_routes(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    container = Namespace()
    host.containers.append(container)
    host.create(AgentPortFirewall(PORT - 1, (REMOTE,)), *endpoint(container, 1, f"{ONE}/12"))
    expected = host.observe()
    for namespace, device in (host, "eth0"), (container, "ethwe"):
        ip(namespace, *(f"route add {ipaddress.ip_address('198.18.0.0') + n} dev {device}" for n in range(MANY)))
    received = results_of(monkeypatch, socket.socket, "recv")
    assert host.observe() == expected
    assert sum(kind == RTM_NEWROUTE for data in received for kind, _ in client.messages(data)) < FEW


@pytest.mark.parametrize("count", [3, interfaces.FILTERED_DUMPS_MAX + 1])
def test_default_routes_of_any_table_are_found_among_few_and_many_bridges(host: Host, count: int) -> None:
    bridges = range(100, 100 + count)
    ip(host, *(f"link add br{index} index {index} up type bridge" for index in bridges))
    ip(host, "route add default dev br100 table 1000", "route add ::/0 dev br101", "route add 0.0.0.0/1 dev br102")
    ip(host, "route add default dev eth0")
    assert host.run(lambda: interfaces.with_default_route(bridges)) == (100, 101)


def test_ipsec_policies_of_a_vpn_are_not_parsed(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    ours = xfrm.Policy(xfrm.Selector(OWN, REMOTE, PORT), xfrm.OUT, 1, 0)
    host.run(lambda: xfrm.add_policy(ours))
    ip(host, *(f"xfrm policy add dst 198.18.0.{number} dir out action block" for number in range(FEW)))
    parsed = results_of(monkeypatch, xfrm, "decode_policy")
    assert host.run(xfrm.policies) == (ours,)
    assert parsed == [ours]


def test_addresses_and_rules_are_not_decoded_by_pyroute2(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    many = [ipaddress.ip_address("198.18.0.0") + number for number in range(10 * FEW)]
    ip(host, *(f"address add {address} dev eth0" for address in many))
    ip(host, *(f"rule add to {address} iif eth0 fwmark 5 priority 9 blackhole" for address in many))
    decoded = results_of(monkeypatch, nlmsg_base, "decode")
    cidrs, _ = host.run(lambda: routes.read_underlay((REMOTE,), "weave"))
    assert set(cidrs) == {f"{OWN}/24", f"{OWN_IPV6}/64", *(f"{address}/32" for address in many)}
    rules = [rule for rule in host.run(lambda: interfaces.routing_rules(socket.AF_INET)) if rule.priority == 9]
    assert rules == [interfaces.RoutingRule(9, ipaddress.ip_network(to), "eth0", 5, FR_ACT_BLACKHOLE) for to in many]
    assert not decoded
