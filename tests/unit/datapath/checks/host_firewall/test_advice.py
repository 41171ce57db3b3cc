"""Tests the commands that the doctor advises. `tests/kernel/checks` runs them against real firewalls."""

import pytest

from datapath.checks.host_firewall import iptables_parser, nftables_parser, paths
from datapath.checks.host_firewall.advice import remedy
from datapath.checks.host_firewall.decision import decide
from datapath.checks.host_firewall.paths import Connection, Side
from datapath.checks.host_firewall.rules import Ruleset, Table
from datapath.checks.host_firewall.traffic import Selector

TO_HOST = paths.inbound(Connection(4, ("tcp",), Side("eth0"), Side("", ("192.0.2.1",), range(6783, 6784))))
THROUGH_HOST = paths.routed(Connection(4, ("tcp",), Side("weave", ("10.32.0.0/12",)), Side("eth0")), 0)
MESH, DIALLED = Selector("tcp", 6783), Selector("tcp", 6783, is_outbound=True)
FROM_BRIDGE = Selector(in_interface="weave", out_interface="eth0")
REPLIES = "-m conntrack --ctstate ESTABLISHED,RELATED"
ON_ETH0 = {"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "eth0"}}
REJECT = {"reject": {"type": "icmpx", "expr": "admin-prohibited"}}


def commands(table: Table, selector: Selector) -> list[str]:
    cause = decide(Ruleset((table,)), (*TO_HOST, *THROUGH_HOST)).cause
    assert cause is not None
    return remedy(cause, [selector], "weave").partition("run: ")[2].split("; ")


def firewalld(hook: str, chains: dict[str, list[list[object]]]) -> Table:
    """Return firewalld's table with the statements of these rules. The first chain is attached to the hook."""
    headers = [{"name": name} for name in chains]
    headers[0] |= {"hook": hook, "type": "filter", "prio": 10, "policy": "accept"}
    items = [{"chain": header} for header in headers]
    items += ({"rule": {"chain": name, "expr": rule}} for name, rules in chains.items() for rule in rules)
    return nftables_parser.parse_table(items, iptables_parser.Listing(), family="inet", name="firewalld", program="nft")


@pytest.mark.parametrize(
    ("chain", "selector", "matches"),
    [
        ("INPUT", MESH, ["-p tcp --dport 6783"]),
        ("INPUT", Selector("esp"), ["-p esp"]),
        ("INPUT", DIALLED, [f"-p tcp --sport 6783 {REPLIES}"]),
        ("OUTPUT", MESH, ["-p tcp --dport 6783", f"-p tcp --sport 6783 {REPLIES}"]),
        ("OUTPUT", Selector("esp"), ["-p esp"]),
        ("OUTPUT", DIALLED, ["-p tcp --dport 6783"]),
        ("INPUT", Selector(in_interface="weave"), ["-i weave"]),
        ("OUTPUT", Selector(in_interface="weave"), [f"-o weave {REPLIES}"]),
        ("FORWARD", FROM_BRIDGE, ["-i weave -o eth0", f"-i eth0 -o weave {REPLIES}"]),
        ("FORWARD", Selector(in_interface="weave", out_interface="weave"), ["-i weave -o weave"]),
    ],
)
def test_rules_accept_the_traffic_and_only_replies_in_the_other_direction(
    chain: str, selector: Selector, matches: list[str]
) -> None:
    listing = iptables_parser.split_tables(f"*filter\n:{chain} DROP")["filter"]
    table = iptables_parser.parse_table(listing, family="ip", name="filter", program="iptables-nft")
    assert commands(table, selector) == [f"iptables-nft -I {chain} {match} -j ACCEPT" for match in matches]


@pytest.mark.parametrize(
    ("chains", "zone"),
    [
        pytest.param(
            {"filter_INPUT": [[{"goto": {"target": "filter_IN_public"}}]], "filter_IN_public": [[REJECT]]},
            " --zone=public",
            id="firewalld 1",
        ),
        pytest.param(
            {
                "filter_INPUT": [[{"jump": {"target": "filter_INPUT_POLICIES"}}]],
                "filter_INPUT_POLICIES": [
                    [ON_ETH0, {"jump": {"target": "filter_IN_policy_allow-host-ipv6"}}],
                    [ON_ETH0, {"jump": {"target": "filter_IN_dmz"}}],
                    [ON_ETH0, REJECT],
                    [{"jump": {"target": "filter_IN_public"}}],
                ],
                "filter_IN_policy_allow-host-ipv6": [],
                "filter_IN_dmz": [],
                "filter_IN_public": [],
            },
            " --zone=dmz",
            id="firewalld 2",
        ),
        pytest.param({"filter_INPUT": [[REJECT]]}, "", id="no zone"),
    ],
)
def test_port_is_opened_in_the_zone_that_drops_it(chains: dict[str, list[list[object]]], zone: str) -> None:
    assert commands(firewalld("input", chains), MESH) == [
        f"firewall-cmd --permanent{zone} --add-port=6783/tcp",
        "firewall-cmd --reload",
    ]


@pytest.mark.parametrize(
    ("interface", "options"),
    [
        ("docker_gwbridge", ["--zone=trusted --change-interface=docker_gwbridge"]),
        ("weave", ["--new-zone=weave", "--zone=weave --set-target=ACCEPT", "--zone=weave --change-interface=weave"]),
    ],
)
def test_only_the_gateway_bridge_joins_the_trusted_zone(interface: str, options: list[str]) -> None:
    table = firewalld("forward", {"filter_FORWARD": [[REJECT]]})
    assert commands(table, Selector(in_interface=interface, out_interface="eth0")) == [
        *(f"firewall-cmd --permanent {option}" for option in options),
        "firewall-cmd --reload",
    ]
