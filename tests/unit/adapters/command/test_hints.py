"""Tests the hints that a command prints when it had no effect."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.command import hints
from adapters.shared import agent_queries
from adapters.shared.agent_client import NotRunning

ME, OTHER = "02:00:00:00:00:01", "02:00:00:00:00:02"
PEERS = {"Router": {"Name": ME}}
AGENT = {"/peers": PEERS, "/ps": f"weave:expose {ME} 10.32.0.1/12\n", "/services?format=json": []}
GetHint = Callable[..., str]


@pytest.fixture
def get_hint(monkeypatch: pytest.MonkeyPatch) -> GetHint:
    """Return a function that gets a command's hint, given the agent's responses by route; other requests fail."""

    def hint(verb: str, args: str, responses: dict[str, object]) -> str:
        def send_request(_path: Path, _method: str, route: str, **_: object) -> str:
            if route not in responses:
                raise NotRunning("it was stopped")
            response = responses[route]
            return response if isinstance(response, str) else json.dumps(response)

        monkeypatch.setattr(hints, "query", lambda path, route, **_: send_request(path, "GET", route))
        monkeypatch.setattr(agent_queries, "send_request", send_request)
        return hints.hint_for(verb, args.split())("10.32.0.1\n")

    return hint


def with_service(**service: object) -> dict[str, object]:
    return {**AGENT, "/services?format=json": [{"Name": "db", "Hosts": [], "Endpoints": [], **service}]}


def test_hide_hints_that_the_address_was_not_exposed(get_hint: GetHint) -> None:
    hidden = {**AGENT, "/ps": f"weave:expose {ME}\n"}
    assert get_hint("hide", "", hidden) == "this host had no address in the network, so there was nothing to hide"
    assert get_hint("hide", "10.32.0.1/12", AGENT) == ""
    assert get_hint("hide", "10.9.0.1/24", AGENT) == "this host had no address 10.9.0.1/24; it had 10.32.0.1/12"


@pytest.mark.parametrize(
    ("service", "has_hint"),
    [
        ({}, True),
        ({"Hosts": [ME]}, True),
        ({"Hosts": [OTHER]}, False),
        ({"Hosts": [OTHER], "Endpoints": [{"Peer": ME}]}, True),
    ],
)
def test_hide_hints_at_services_that_still_use_the_address(
    get_hint: GetHint, service: dict[str, object], has_hint: bool
) -> None:
    assert ("for its services (db)" in get_hint("hide", "", with_service(**service))) == has_hint


def test_no_hint_is_printed_if_the_agent_is_unreachable(get_hint: GetHint) -> None:
    assert get_hint("hide", "web", {}) == ""


def test_ps_hints_at_requested_containers_that_are_not_attached() -> None:
    lines = "web 02:00:00:00:00:03 10.32.0.3/12\n0123456789ab 02:00:00:00:00:04\n"
    assert hints.hint_for("ps", [])(lines) == ""
    assert hints.hint_for("ps", ["web", "0123456789abcdef"])(lines) == ""
    assert hints.hint_for("ps", ["--json", "web"])('[{"Container": "web", "MAC": ""}]') == ""
    assert hints.hint_for("ps", ["web", "wbe", "x"])(lines) == "not attached on this host: wbe, x"


def test_dns_lookup_hints_that_a_name_has_no_address() -> None:
    assert hints.hint_for("dns-lookup", ["web"])("10.32.0.3\n") == ""
    assert hints.hint_for("dns-lookup", ["wbe"])("") == "wbe has no address; see 'weave status dns'"
