"""Tests the doctor's finding about an export that the firewall blocks for some or all clients."""

from dataclasses import replace

import pytest

from core.health.diagnostic import ERROR, INFO, OK, WARNING
from core.kernel.nat_objects import Listener
from datapath.checks import foreign_rules
from datapath.checks.host_firewall import paths
from datapath.checks.host_firewall.iptables_parser import parse_table, split_tables
from datapath.checks.host_firewall.paths import Connection, Side
from datapath.checks.host_firewall.rules import Ruleset
from datapath.checks.host_firewall.traffic import Flow, Mesh, Selector, Traffic

UFW_DOCKER = (
    "-s 10.0.0.0/8 -j RETURN",
    "-s 172.16.0.0/12 -j RETURN",
    "-s 192.168.0.0/16 -j RETURN",
    "-d 10.0.0.0/8 -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP",
)


def flow(place: str, clients: tuple[str, ...]) -> Flow:
    connection = Connection(4, ("tcp",), Side("eth0", clients), Side("", ("192.0.2.1",), range(8080, 8081)))
    endpoint = Side("weave", ("10.32.0.2",), range(80, 81))
    return Flow(place, 4, paths.translated(connection, endpoint, masquerade="10.32.0.1", mark=0))


PRIVATE = flow("on eth0", ())
PUBLIC = replace(PRIVATE, public=flow("from public addresses on eth0", paths.PUBLIC_HOSTS[4]))


@pytest.mark.parametrize(
    ("rules", "uplink", "verdict", "start"),
    [
        ((), PUBLIC, OK, "the firewall is open for the export on eth0"),
        (("-j DROP",), PUBLIC, ERROR, "the firewall blocks the export on eth0"),
        (UFW_DOCKER, PUBLIC, WARNING, "the firewall blocks the export from public addresses on eth0"),
        (UFW_DOCKER, PRIVATE, INFO, "cannot tell whether the firewall accepts the export on eth0"),
        (("-s 8.8.8.8/32 -j DROP",), PUBLIC, INFO, "cannot tell whether the firewall accepts the export on eth0"),
    ],
    ids=["open", "closed", "ufw-docker", "ufw-docker without a public address", "one client is banned"],
)
def test_export_that_only_private_clients_reach_at_a_public_address_is_a_warning(
    monkeypatch: pytest.MonkeyPatch, rules: tuple[str, ...], uplink: Flow, verdict: str, start: str
) -> None:
    lines = ("*filter", ":FORWARD ACCEPT", ":DOCKER-USER -", "-A FORWARD -j DOCKER-USER")
    listing = split_tables("\n".join((*lines, *(f"-A DOCKER-USER {rule}" for rule in rules))))["filter"]
    ruleset = Ruleset((parse_table(listing, family="ip", name="filter", program="iptables-nft"),))
    export = Traffic("the export", ERROR, Selector(listener=Listener("tcp", "", 8080, (("10.32.0.2", 80),))), (uplink,))
    monkeypatch.setattr(foreign_rules, "read_ruleset", lambda: ruleset)
    monkeypatch.setattr(foreign_rules, "required_traffic", lambda *_: ([export], []))
    (finding,) = foreign_rules.foreign_findings("weave", Mesh(6783))
    assert (finding.verdict, finding.result[: len(start)]) == (verdict, start)
