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
    """Return a function that gets a command's hint, given the agent's responses by route; other requests fail."""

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


def test_forget_hints_at_unknown_peers(tell: Tell) -> None:
    assert tell("forget", "host2 10.0.0.3:7000 10.0.0.2 shop", AGENT) == ""
    assert tell("forget", "host2 host9", AGENT).startswith("host9: no such peer; ")
    assert tell("forget", "a b", AGENT).startswith("a, b: no such peers; ")


def test_hide_hints_that_the_address_was_not_exposed(tell: Tell) -> None:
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
def test_hide_hints_at_services_that_still_use_the_address(
    tell: Tell, service: dict[str, object], is_told: bool
) -> None:
    assert ("for its services (db)" in tell("hide", "", served(**service))) == is_told


@pytest.mark.parametrize("verb", ["forget", "hide"])
def test_no_hint_is_printed_if_the_agent_is_unreachable(tell: Tell, verb: str) -> None:
    assert tell(verb, "web", {}) == ""


def test_ps_hints_at_requested_containers_that_are_not_attached() -> None:
    lines = "web 02:00:00:00:00:03 10.32.0.3/12\n0123456789ab 02:00:00:00:00:04\n"
    assert hints.hint_for("ps", [])(lines) == ""
    assert hints.hint_for("ps", ["web", "0123456789abcdef"])(lines) == ""
    assert hints.hint_for("ps", ["--json", "web"])('[{"Container": "web", "MAC": ""}]') == ""
    assert hints.hint_for("ps", ["web", "wbe", "x"])(lines) == "not attached on this host: wbe, x"


def test_dns_lookup_hints_that_a_name_has_no_address() -> None:
    assert hints.hint_for("dns-lookup", ["web"])("10.32.0.3\n") == ""
    assert hints.hint_for("dns-lookup", ["wbe"])("") == "wbe has no address; see 'weave status dns'"
