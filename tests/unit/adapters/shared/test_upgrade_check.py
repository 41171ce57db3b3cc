"""Tests what the upgrade check refuses, against the real routes of an agent and against fakes of old ones."""

from __future__ import annotations

import ast
import socket
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import upgrade_check
from adapters.shared.upgrade_check import refusal
from core.facts.keys import home_key, peer_key
from core.facts.types import HomeRecord, PeerRecord, put
from core.mesh.connections import oldest_peer
from core.protocol.messages import Deltas
from core.types import PeerName
from crdt.fact import Origin
from crdt.store import Store
from tests.support.releases import PREVIOUS
from tests.unit.adapters.command.fake_servers import FakeServer, Refusal, listening
from tests.unit.adapters.command.served_network import healthy_host, serving

NEW = "9.0.0"
ACCEPT = "run 'weave stop' first"


@pytest.fixture
def control(tmp_path_factory: pytest.TempPathFactory) -> Path:
    # The path of a Unix socket is limited to 107 bytes.
    return tmp_path_factory.mktemp("u") / "control.sock"


@pytest.fixture
def agent(control: Path) -> Iterator[FakeServer]:
    with listening(control) as server:
        server.responses["GET /version"] = "0.17.0"
        yield server


def members(agent: FakeServer, *hosts: tuple[str, str, str]) -> None:
    rows = [("me", "0.17.0", "this host"), *hosts]
    agent.responses["GET /hosts"] = [dict(zip(("NickName", "Version", "State"), row, strict=True)) for row in rows]


def test_nothing_is_cut_without_an_agent(control: Path) -> None:
    assert refusal(str(control), NEW) == ""
    with socket.socket(socket.AF_UNIX) as of_killed_agent:
        of_killed_agent.bind(str(control))
        assert refusal(str(control), NEW) == ""


@pytest.mark.parametrize(("route", "version"), [("/version", "0.16.0"), ("/version", "0.9.0"), ("/report", "0.1.0\n")])
def test_older_agent_is_not_replaced(agent: FakeServer, control: Path, route: str, version: str) -> None:
    agent.responses = {f"GET {route}": version}
    text = refusal(str(control), NEW)
    assert f"This host runs {version.strip()}, and 9.0.0 can take over only from 0.17.0" in text
    assert "First upgrade this host and all others to 0.17.0" in text
    assert "commit f90b59e2" in text
    assert "run 'weave stop', install 9.0.0, reboot, and" in text


@pytest.mark.parametrize("version", ["0.17.0", "0.17.1", "0.100.0", "1.0.0", "10.0.0"])
def test_supported_members_pass(agent: FakeServer, control: Path, version: str) -> None:
    members(agent, ("on", version, "connected"), ("off", version, "not connected"))
    assert refusal(str(control), NEW) == ""


def test_old_members_are_named_and_only_absent_ones_may_be_removed(agent: FakeServer, control: Path) -> None:
    members(agent, ("on", "0.16.0", "connected"), ("new", "0.17.0", "connected"))
    text = refusal(str(control), NEW)
    assert "before 0.17.0: on (0.16.0)." in text
    assert "rmpeer" not in text
    members(agent, ("off", "0.9.0", "not connected"))
    text = refusal(str(control), NEW)
    assert "before 0.17.0: off (0.9.0)." in text
    assert "'weave rmpeer NAME'" in text
    assert "'weave forget' has separated them" in text


def test_hosts_that_are_no_members_do_not_block(agent: FakeServer, control: Path) -> None:
    members(agent, ("stolen", "0.16.0", "revoked"), ("stranger", "0.16.0", "not admitted"))
    assert refusal(str(control), NEW) == ""


def test_restart_of_the_same_version_cuts_nothing_more(agent: FakeServer, control: Path) -> None:
    members(agent, ("off", "0.16.0", "not connected"))
    assert refusal(str(control), "0.17.0") == ""


def test_list_of_hosts_is_limited_and_printable(agent: FakeServer, control: Path) -> None:
    members(agent, *((f"h{number}\x1b[2J\n", "0.16.0", "connected") for number in range(12)))
    assert "h8[2J (0.16.0), h9[2J (0.16.0) and 2 more." in refusal(str(control), NEW)


@pytest.mark.parametrize("response", [Refusal(503, "busy"), Refusal(404, ""), "not JSON"])
def test_agent_that_cannot_be_asked_is_not_replaced(agent: FakeServer, control: Path, response: object) -> None:
    agent.responses["GET /hosts"] = response
    assert "cannot be asked what the upgrade would cut off" in refusal(str(control), NEW)


def test_agent_that_hangs_is_not_replaced(control: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrade_check, "TIMEOUT_S", 0.01)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control))
        listener.listen()
        text = refusal(str(control), NEW)
    assert "no response within" in text
    assert ACCEPT in text


def test_agent_that_closes_the_connection_is_not_taken_for_a_stopped_one(control: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control))
        listener.listen()
        agent = threading.Thread(target=lambda: listener.accept()[0].close(), daemon=True)
        agent.start()
        text = refusal(str(control), NEW)
        agent.join()
    assert "cannot be asked what the upgrade would cut off" in text


def test_check_understands_the_routes_of_a_real_agent(control: Path) -> None:
    host = healthy_host()
    with serving(host, control.parent):
        assert refusal(str(control), NEW) == ""
    old = [put(peer_key(), PeerRecord("attic", "0.12.0", 6783, 0)), put(home_key(), HomeRecord("10.32.0.0/24", ""))]
    host.process(host.book.hears(1, Deltas((Store().write(Origin(PeerName("02:00:00:00:00:0c"), 1), old),))))
    with serving(host, control.parent):
        assert "could not return, because they last ran a release before 0.17.0: attic (0.12.0)." in refusal(
            str(control), NEW
        )


def test_module_needs_only_the_standard_library_and_agrees_with_the_agent() -> None:
    nodes = list(ast.walk(ast.parse(Path(upgrade_check.__file__).read_text())))
    modules = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    modules += (str(node.module) for node in nodes if isinstance(node, ast.ImportFrom))
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names
    assert (upgrade_check.OLDEST, upgrade_check.OLDEST_COMMIT) == (oldest_peer.OLDEST, PREVIOUS)
