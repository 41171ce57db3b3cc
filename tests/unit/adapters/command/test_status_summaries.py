"""Tests command output for a thousand hosts: a terminal gets a summary, and scripts get every line."""

import json
from dataclasses import replace

import pytest

from adapters.agent.http import status_text
from adapters.command import host_list, ls
from adapters.command import status as status_command
from core.mesh.status import ConnectionStatus
from core.types import Instant
from core.views.hosts import hosts
from tests.unit.core.playbook import HIGH, Playbook

COUNT = 1000


@pytest.fixture(autouse=True)
def agent(monkeypatch: pytest.MonkeyPatch) -> None:
    """Respond with copies of a replica's only host and connection; the last copy of each has a problem."""
    playbook = Playbook()
    playbook.start()
    playbook.session(1, HIGH)
    status = playbook.replica.describe(Instant(playbook.now_ms, 0))
    me, local_host = status.mesh.peers[0], hosts(status, playbook.replica.facts)[0]
    listed = []
    for number in range(COUNT):
        web = {"ID": "c", "Name": f"web{number}", "Addresses": [f"fd00::{number}/64"], "DNSNames": []}
        web |= {"State": "ready", "Networks": []}
        listed.append(local_host | {"NickName": f"host{number}", "State": "connected", "Containers": [web]})
    listed[-1]["State"] = "not connected"
    failed = ConnectionStatus("10.0.0.7:6783", True, "failed", None, "", "i/o timeout", (), None)
    healthy = replace(me, links=(replace(me.links[0], established=True),))
    mesh = replace(
        status.mesh, peers=(*[healthy] * (COUNT - 1), me), connections=(*status.mesh.connections * 200, failed)
    )
    responses = {
        "/hosts": json.dumps(listed),
        "/projects": "[]",
        "/carried-pairs": json.dumps({"Pairs": [], "Complete": False}),
        "/status/peers": status_text.peers_text(replace(status, mesh=mesh)),
        "/status/connections": status_text.connections_text(replace(status, mesh=mesh)),
    }
    for module in (host_list, status_command):
        monkeypatch.setattr(module, "send_request_raw", lambda _method, path: responses[path])
    for name in ("fetch_problems", "unattached_containers"):
        monkeypatch.setattr(ls, name, lambda _: [])


@pytest.mark.parametrize(
    ("command_line", "length", "counts", "problem"),
    [
        ("ls", 3 * COUNT + 1, "1000 hosts with 1000 containers: 999 connected, 1 not connected;", "! host999: "),
        ("status peers", 2 * COUNT, "1000 peers; their connections: 999 established, 1 pending", "(me): 1 pending"),
        ("status connections", 201, "201 connections: 200 established unencrypted fastdp, 1 failed", "i/o timeout"),
    ],
)
def test_only_a_terminal_gets_a_summary(
    monkeypatch: pytest.MonkeyPatch, command_line: str, length: int, counts: str, problem: str
) -> None:
    verb, *args = command_line.split()
    module = ls if verb == "ls" else status_command
    assert len(getattr(module, verb)(args).splitlines()) == length
    monkeypatch.setattr(module, "is_terminal", lambda: True)
    first, second, _hint = getattr(module, verb)(args).splitlines()
    assert first.startswith(counts)
    assert problem in second


@pytest.mark.parametrize(("pattern", "count"), [("host7", 1), ("WEB7", 1), ("fd00::7", 1), ("eb77", 11), ("db", 0)])
def test_ls_filter_prefers_an_exact_match_to_substring_matches(pattern: str, count: int) -> None:
    assert len(json.loads(ls.ls([pattern, "--json"]))) == count
