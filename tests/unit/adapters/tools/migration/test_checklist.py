"""Tests what `weave import` finds before it changes a host."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.shared.command_line import Failure
from adapters.shared.weave_net.report import parse_report
from adapters.tools.migration import checklist

RECORDED = Path(__file__).parents[4] / "docker/weave_net/report-host2.json"


def recorded() -> dict:
    return json.loads(RECORDED.read_text())


def test_first_host_names_the_hosts_that_the_gateway_cannot_serve() -> None:
    report = parse_report(recorded())
    host2, host1, host3 = report.peers
    assert (checklist.indirect_peers(report), list(checklist.notes(report, (), is_first=True))) == ([], [])
    chain = replace(report, connections=tuple(conn for conn in report.connections if conn.target != host3.name))
    assert checklist.indirect_peers(chain) == [host3]
    off = replace(report, peers=(host2, host1, replace(host3, is_connected=False)))
    (note,) = checklist.notes(off, (), is_first=True)
    assert "unreachable: host3" in note


def test_subnets_that_only_this_host_owns_are_named() -> None:
    cidrs = ("10.44.0.0/12", "10.44.1.1/24", "10.2.1.1/24")
    assert checklist.exclusive_subnets(parse_report(recorded()), cidrs) == ["10.44.1.0/24"]


def test_network_without_a_password_is_refused_at_public_addresses() -> None:
    report = replace(parse_report(json.loads(RECORDED.read_text().replace("192.0.2.", "10.0.2."))), is_encrypted=False)
    checklist.check_addresses(report)
    public = replace(report, connections=(*report.connections, replace(report.connections[0], host="203.0.113.7")))
    with pytest.raises(Failure, match=r"hosts use 203\.0\.113\.7\..*--password.*--trusted-subnets"):
        checklist.check_addresses(public)
    checklist.check_addresses(replace(public, is_encrypted=True))
    checklist.check_addresses(replace(public, trusted=("203.0.113.0/24",)))
