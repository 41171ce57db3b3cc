"""Tests the summary that `weave launch` prints at a terminal."""

import os

import pytest

from adapters.command.launch.summary import greeting
from adapters.shared.options.settings import parse
from core.health.diagnostic import WARNING
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal


def summary(*options: str, join_line: str = "") -> str:
    return greeting(parse(["--name=::1", "--nickname=me", "--docker-api=", *options], os.environ), join_line)


def serve(host: FakeHost, states: list[str], *, is_encrypted: bool = False) -> None:
    """Give the agent a connection in each state, and a link fact for each, as after a restart."""
    connections = [{"Address": f"192.0.2.{number}:6783", "State": state} for number, state in enumerate(states)]
    links = [{**item, "NickName": f"h{number}", "Established": True} for number, item in enumerate(connections)]
    router = {"Encryption": is_encrypted, "Connections": connections, "Peers": [{"Connections": links}]}
    problem = {"verdict": WARNING, "what": "peers", "result": "connection refused", "advice": "launch it"}
    host.agent.responses["GET /peers"] = {"Router": router, "Weavenet": {"InSync": True}}
    host.agent.responses["GET /troubles"] = [problem] * ("failed" in states)


def test_connected_host_names_its_first_neighbours_and_no_failed_connection(fake_host: FakeHost) -> None:
    serve(fake_host, ["failed", *["established"] * 7])
    text = summary()
    assert "It is connected to h1, h2, h3, h4, h5 and 2 more.\n" in text
    assert "refused" not in text


def test_unconnected_host_gives_the_reason_and_the_advice(fake_host: FakeHost) -> None:
    serve(fake_host, ["failed"])
    assert "not connected yet, and keeps retrying:\n  connection refused\n  → launch it\n" in summary()


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_only_an_unencrypted_host_is_told_how_to_encrypt(fake_host: FakeHost, is_encrypted: bool) -> None:
    serve(fake_host, [], is_encrypted=is_encrypted)
    assert ("To encrypt" in summary()) != is_encrypted


def test_unresponsive_agent_still_gets_the_join_command_and_a_usable_url(fake_host: FakeHost) -> None:
    fake_host.agent.responses["GET /peers"] = Refusal(503, "starting")
    text = summary("--http-addr=0.0.0.0:7000", join_line="weave launch --join TOKEN")
    assert text.startswith("weave is running on me.\nIt is not responding yet (starting)")
    assert "Web UI: http://127.0.0.1:7000/\n" in text
    assert "\n  echo TOKEN | weave launch --join-file /dev/stdin\n" in text
