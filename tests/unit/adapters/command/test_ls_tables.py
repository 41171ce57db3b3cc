"""Tests the tables that `weave ls` prints at a terminal."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.status_reader import StatusReader
from core.health.link_quality import LinkQuality
from core.membership.lock.status import MembershipStatus, MemberStatus
from tests.unit.adapters.command.served_network import (
    HOST2,
    HOST3,
    HOST4,
    Weave,
    healthy_host,
    serving,
    troubled_host,
)
from tests.unit.core.playbook import ME


def test_ls_has_a_table_of_hosts_and_one_of_containers(weave: Weave) -> None:
    hosts, containers, problems = weave.at_terminal("ls").out.split("\n\n")
    assert hosts.splitlines() == [
        "HOST   STATE          ADDRESS    TRANSPORT  ENCRYPTED  CONTAINERS  VERSION",
        "host1  this host      -          -          -          2           1.0.0",
        "host2  connected      192.0.2.2  fastdp     no         0           1.0.0",
        "host3  via host2      -          -          -          1           1.0.0",
        "host4  not connected  -          -          -          1           1.0.0",
    ]
    assert containers.splitlines()[::2] == [
        "CONTAINER     HOST   ADDRESSES      DNS NAMES          STATE",
        "web           host1  10.32.0.7/24   web.weave.local    ready",
        "cache         host4  10.32.0.40/24  cache.weave.local  unreachable",
    ]
    assert problems.endswith(
        "! host4: its agent is not responding; this is its last known state\n  → run 'weave doctor' there\n"
    )


def test_ls_shows_the_quality_of_each_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, links = StatusReader.with_agent_state, {HOST2: LinkQuality(23_400, 0.012)}
    monkeypatch.setattr(
        StatusReader, "with_agent_state", lambda self, status: replace(read(self, status), link_quality=links)
    )
    with serving(healthy_host(), tmp_path) as weave:
        table = weave.at_terminal("ls").out.splitlines()
        hosts = json.loads(weave.piped("ls", "--json").out)
    assert [line.split()[4:8] for line in table[:3:2]] == [
        ["ENCRYPTED", "RTT", "LOSS", "CONTAINERS"],
        ["no", "23", "ms", "1.2%"],
    ]
    assert [(host["RoundTripMS"], host["Loss"]) for host in hosts] == [(None, None), (23.4, 0.012), (None, None)]


def test_locked_network_shows_who_admitted_each_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    members = (
        *(MemberStatus(peer, "key", "", is_revoked=False) for peer in (ME, HOST2)),
        MemberStatus(HOST3, "key", "host2", is_revoked=False),
        MemberStatus(HOST4, "key", "host1", is_revoked=True, is_member=False),
    )
    read, membership = StatusReader.with_agent_state, MembershipStatus(True, members)
    monkeypatch.setattr(
        StatusReader, "with_agent_state", lambda self, status: replace(read(self, status), membership=membership)
    )
    with serving(troubled_host(), tmp_path) as weave:
        table, status = weave.at_terminal("ls").out.splitlines(), weave.at_terminal("status").out
        piped = weave.piped("ls").out
    assert [line.split()[-1] for line in table[:5]] == ["BY", "password", "password", "host2", "host1"]
    assert (table[4].split()[:2], table[5]) == (["host4", "revoked"], "The network is locked.")
    assert status.startswith("host1 has 2 warnings. It reaches 2 other hosts. The network is locked.\n")
    assert "host3 (connected through host2, version 1.0.0, locked, admitted by host2)" in piped
