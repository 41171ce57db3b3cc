"""Tests command output for a thousand hosts: a terminal gets a summary, and scripts get every line."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from adapters.agent.http import status_text
from adapters.command import ls
from adapters.command import status as status_command
from core.mesh.status import ConnectionStatus
from core.types import Instant
from core.views.hosts import hosts
from tests.unit.core.playbook import HIGH, Playbook

COUNT = 1000


@pytest.fixture(autouse=True)
def agent(monkeypatch: pytest.MonkeyPatch) -> None:
    """Respond with copies of a replica's only host and connection; the last copy of each has a problem."""
    book = Playbook()
    book.start()
    book.session(1, HIGH)
    status = book.replica.describe(Instant(book.now_ms, 0))
    me, here = status.mesh.peers[0], hosts(status, book.replica.facts)[0]
    listed = []
    for number in range(COUNT):
        web = {"ID": "c", "Name": f"web{number}", "Addresses": [f"fd00::{number}/64"], "DNSNames": []}
        listed.append(here | {"NickName": f"host{number}", "State": "connected", "Containers": [web]})
    listed[-1]["State"] = "not connected"
    failed = ConnectionStatus("10.0.0.7:6783", True, "failed", None, "", "i/o timeout", (), None)
    well = replace(me, links=(replace(me.links[0], established=True),))
    mesh = replace(status.mesh, peers=(*[well] * (COUNT - 1), me), connections=(*status.mesh.connections * 200, failed))
    answers = {
        "/hosts": json.dumps(listed),
        "/status/peers": status_text.peers_text(replace(status, mesh=mesh)),
        "/status/connections": status_text.connections_text(replace(status, mesh=mesh)),
    }
    for module in (ls, status_command):
        monkeypatch.setattr(module, "ask_raw", lambda _method, path: answers[path])
    for name in ("fetch_problems", "unattached_containers"):
        monkeypatch.setattr(ls, name, lambda _: [])


@pytest.mark.parametrize(
    ("typed", "length", "counts", "trouble"),
    [
        ("ls", 3 * COUNT + 1, "1000 hosts with 1000 containers: 999 connected, 1 not connected;", "! host999: "),
        ("status peers", 2 * COUNT, "1000 peers; their connections: 999 established, 1 pending", "(me): 1 pending"),
        ("status connections", 201, "201 connections: 200 established unencrypted fastdp, 1 failed", "i/o timeout"),
    ],
)
def test_only_a_terminal_gets_a_summary(
    monkeypatch: pytest.MonkeyPatch, typed: str, length: int, counts: str, trouble: str
) -> None:
    verb, *words = typed.split()
    module = ls if verb == "ls" else status_command
    assert len(module.VERBS[verb](words).splitlines()) == length
    monkeypatch.setattr(module, "is_terminal", lambda: True)
    first, second, _hint = module.VERBS[verb](words).splitlines()
    assert first.startswith(counts)
    assert trouble in second


@pytest.mark.parametrize(("word", "count"), [("host7", 1), ("WEB7", 1), ("fd00::7", 1), ("eb77", 11), ("db", 0)])
def test_ls_filter_prefers_an_exact_match_to_substring_matches(word: str, count: int) -> None:
    assert len(json.loads(ls.ls([word, "--json"]))) == count
