"""Tests what `weave status`, `ls` and `why` print at a terminal."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from adapters.agent.status_reader import StatusReader
from core.events import NameAdd
from core.health.link_quality import LinkQuality
from core.kernel.reconciler import FailingOperation
from core.membership.lock.status import MembershipStatus, MemberStatus
from tests.unit.adapters.command.served_network import (
    HOST2,
    HOST3,
    HOST4,
    Host,
    Weave,
    healthy_host,
    serving,
    troubled_host,
)
from tests.unit.core.playbook import ME, config


@pytest.fixture(scope="module")
def weave(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Weave]:
    with serving(troubled_host(), tmp_path_factory.mktemp("host")) as command:
        yield command


def test_status_of_a_healthy_host_is_a_verdict_and_the_usual_blocks(tmp_path: Path) -> None:
    with serving(healthy_host(), tmp_path) as weave:
        status, out, err = weave.at_terminal("status")
        blocks = weave.piped("status").out
    assert (status, err) == (0, "")
    assert out == f"host1 is healthy. It reaches 2 other hosts.\n{blocks[:-1]}"


def test_status_of_a_single_host_says_that_it_is_alone(tmp_path: Path) -> None:
    with serving(Host(config(datapath=True)), tmp_path) as weave:
        assert weave.at_terminal("status").out.startswith("me is healthy. It is not connected to any other host.\n")


def test_status_names_each_problem_once_with_its_advice(weave: Weave) -> None:
    status, out, err = weave.at_terminal("status")
    assert (status, err) == (0, "")
    assert out.splitlines()[:3] == [
        "host1 has 3 warnings. It reaches 2 of 3 other hosts.",
        "",
        "warning  peers: no connection to 192.0.2.9:6783: connection refused",
    ]
    assert out.splitlines()[3].startswith("         → run 'weave launch --resume' on that host")
    assert [out.count(text) for text in ("connection refused", "no healthy endpoint", "host4")] == [1, 1, 1]


def test_alarms_and_kernel_failures_are_errors_and_come_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, failure = StatusReader.read, FailingOperation("the bridge", "no memory", "free some", 1)
    alarms = ("the disk is full", "the bridge: no memory")
    monkeypatch.setattr(StatusReader, "read", lambda self: replace(read(self), alarms=alarms, kernel=(failure,)))
    with serving(troubled_host(), tmp_path) as weave:
        out = weave.at_terminal("status").out
    assert out.splitlines()[:5] == [
        "host1 has 2 errors and 3 warnings. It reaches 2 of 3 other hosts.",
        "",
        "error    agent: the disk is full",
        "error    agent: the bridge: no memory",
        "         → free some",
    ]
    assert [out.count(text) for text in ("disk is full", "no memory", "alarms", "kernel", "\n\n\n")] == [1, 1, 0, 0, 0]


def test_status_counts_the_problems_that_it_has_no_room_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, alarms = StatusReader.read, tuple(f"alarm {number}" for number in range(25))
    monkeypatch.setattr(StatusReader, "read", lambda self: replace(read(self), alarms=alarms))
    with serving(healthy_host(), tmp_path) as weave:
        lines = weave.at_terminal("status").out.splitlines()
    assert lines[0].startswith("host1 has 25 errors.")
    assert lines[12].startswith("… and 15 more")


def test_ls_has_a_table_of_hosts_and_one_of_containers(weave: Weave) -> None:
    hosts, containers, problems = weave.at_terminal("ls").out.split("\n\n")
    assert hosts.splitlines() == [
        "HOST   STATE          ADDRESS    TRANSPORT  ENCRYPTED  CONTAINERS  VERSION",
        "host1  this host      -          -          -          2           0.7.0",
        "host2  connected      192.0.2.2  fastdp     no         0           0.7.0",
        "host3  via host2      -          -          -          1           0.7.0",
        "host4  not connected  -          -          -          1           0.7.0",
    ]
    assert containers.splitlines()[::2] == [
        "CONTAINER     HOST   ADDRESSES      DNS NAMES          STATE",
        "web           host1  10.32.0.7/24   web.weave.local    ready",
        "cache         host4  10.32.0.40/24  cache.weave.local  ready",
    ]
    assert problems.endswith(
        "! host4: its agent is not responding; this is its last known state\n  → run 'weave doctor' there\n"
    )


@pytest.mark.parametrize(
    ("subject", "answer"),
    [
        ("web", "  host1 attached it with ethwe 10.32.0.7/24 (attach) at 2027-01-15 08:00:00 UTC"),
        ("cache", "      withheld: host4 is unreachable from this host"),
        ("10.32.0.7", "  its range 10.32.0.0-10.32.0.255 belongs to host1"),
        ("host3", "  traffic to it is relayed through host2"),
        ("shop", "  host1 defined it (service export) at 2027-01-15 08:00:00 UTC"),
        ("wbe", "  no container has that name (4 searched); similar: web"),
    ],
)
def test_why_answers_in_a_few_lines_and_has_the_rest_behind_v(weave: Weave, subject: str, answer: str) -> None:
    brief, full = weave.at_terminal("why", subject).out, weave.piped("why", subject).out
    assert answer in brief.splitlines()
    assert brief.splitlines()[0] == full.splitlines()[0]
    assert len(brief.splitlines()) <= 6
    assert "@1 #" not in brief
    assert weave.at_terminal("why", "-v", subject).out == full


def test_why_stays_short_for_a_name_with_many_records(tmp_path: Path) -> None:
    host = healthy_host()
    host.command(NameAdd("web", "many.weave.local", tuple(f"192.0.2.{number}" for number in range(1, 21))))
    with serving(host, tmp_path) as weave:
        lines = weave.at_terminal("why", "many").out.splitlines()
    assert lines[7:] == ["  … and 14 more lines", "Add -v for the whole history."]


def test_ls_shows_the_quality_of_each_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, links = StatusReader.read, {HOST2: LinkQuality(23_400, 0.012)}
    monkeypatch.setattr(StatusReader, "read", lambda self: replace(read(self), link_quality=links))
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
    read, membership = StatusReader.read, MembershipStatus(True, members)
    monkeypatch.setattr(StatusReader, "read", lambda self: replace(read(self), membership=membership))
    with serving(troubled_host(), tmp_path) as weave:
        table, status = weave.at_terminal("ls").out.splitlines(), weave.at_terminal("status").out
        piped = weave.piped("ls").out
    assert [line.split()[-1] for line in table[:5]] == ["BY", "password", "password", "host2", "host1"]
    assert (table[4].split()[:2], table[5]) == (["host4", "revoked"], "The network is locked.")
    assert status.startswith("host1 has 2 warnings. It reaches 2 other hosts. The network is locked.\n")
    assert "host3 (connected through host2, version 0.7.0, locked, admitted by host2)" in piped


def test_why_shows_the_quality_of_the_link_to_the_first_hop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StatusReader, "measure_links", AsyncMock(return_value={HOST2: LinkQuality(23_400, 0.012)}))
    with serving(healthy_host(), tmp_path) as weave:
        lines = weave.at_terminal("why", "host3").out.splitlines()
    assert lines[1:3] == ["  traffic to it is relayed through host2", "    link to host2: round trip 23 ms, loss 1.2%"]
