"""Tests the hints that a command prints when it had no effect."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.command import hints
from adapters.shared import agent_queries
from adapters.shared.agent_client import NotRunning

ME, OTHER = "02:00:00:00:00:01", "02:00:00:00:00:02"
PEERS = {
    "Router": {
        "Name": ME,
        "Targets": ["host2", "10.0.0.3:7000"],
        "Connections": [{"Address": "10.0.0.2:6783"}],
        "Peers": [{"Name": OTHER, "NickName": "shop"}],
    },
}
AGENT = {"/peers": PEERS, "/ps": f"weave:expose {ME} 10.32.0.1/12\n", "/services?format=json": []}
Tell = Callable[..., str]


@pytest.fixture
def tell(monkeypatch: pytest.MonkeyPatch) -> Tell:
    """Return a verb's remark if the agent has these responses by route; other requests fail."""

    def told(verb: str, typed: str, responses: dict[str, object]) -> str:
        def ask(_path: Path, _method: str, what: str, **_: object) -> str:
            if what not in responses:
                raise NotRunning("it was stopped")
            response = responses[what]
            return response if isinstance(response, str) else json.dumps(response)

        monkeypatch.setattr(hints, "ask", ask)
        monkeypatch.setattr(agent_queries, "ask", ask)
        return hints.hint_for(verb, typed.split())("")

    return told


def served(**service: object) -> dict[str, object]:
    return {**AGENT, "/services?format=json": [{"Name": "db", "Hosts": [], "Endpoints": [], **service}]}


def test_a_peer_that_nobody_knows_cannot_be_forgotten(tell: Tell) -> None:
    assert tell("forget", "host2 10.0.0.3:7000 10.0.0.2 shop", AGENT) == ""
    assert tell("forget", "host2 host9", AGENT).startswith("host9: no such peer; ")
    assert tell("forget", "a b", AGENT).startswith("a, b: no such peers; ")


def test_what_was_not_exposed_is_not_hidden(tell: Tell) -> None:
    hidden = {**AGENT, "/ps": f"weave:expose {ME}\n"}
    assert tell("hide", "", hidden) == "this host had no address in the network, so there was nothing to hide"
    assert tell("hide", "10.32.0.1/12", AGENT) == ""
    assert tell("hide", "10.9.0.1/24", AGENT) == "this host had no address 10.9.0.1/24; it had 10.32.0.1/12"


@pytest.mark.parametrize(
    ("service", "is_told"),
    [
        ({}, True),
        ({"Hosts": [ME]}, True),
        ({"Hosts": [OTHER]}, False),
        ({"Hosts": [OTHER], "Endpoints": [{"Peer": ME}]}, True),
    ],
)
def test_a_service_that_keeps_the_address_is_named(tell: Tell, service: dict[str, object], is_told: bool) -> None:
    assert ("for its services (db)" in tell("hide", "", served(**service))) == is_told


@pytest.mark.parametrize("verb", ["forget", "hide"])
def test_nothing_is_said_that_is_not_known(tell: Tell, verb: str) -> None:
    assert tell(verb, "web", {}) == ""


def test_who_is_asked_for_and_has_no_line_is_named() -> None:
    lines = "web 02:00:00:00:00:03 10.32.0.3/12\n0123456789ab 02:00:00:00:00:04\n"
    assert hints.hint_for("ps", [])(lines) == ""
    assert hints.hint_for("ps", ["web", "0123456789abcdef"])(lines) == ""
    assert hints.hint_for("ps", ["--json", "web"])('[{"Container": "web", "MAC": ""}]') == ""
    assert hints.hint_for("ps", ["web", "wbe", "x"])(lines) == "not attached on this host: wbe, x"


def test_a_name_without_an_address_is_told_so() -> None:
    assert hints.hint_for("dns-lookup", ["web"])("10.32.0.3\n") == ""
    assert hints.hint_for("dns-lookup", ["wbe"])("") == "wbe has no address; see 'weave status dns'"
