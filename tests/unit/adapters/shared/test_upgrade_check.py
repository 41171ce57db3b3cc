"""Tests what the upgrade check refuses, against the real routes of an agent and against fakes of old ones."""

import socket
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import debian_package
import pytest

from adapters.shared import upgrade_check
from adapters.shared.upgrade_check import Successor, refusal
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
        server.responses["GET /version"] = "0.18.0"
        server.responses["GET /peers"] = {"Router": {"Encryption": True}}
        yield server


def check(control: Path, successor: Successor | None = None) -> str:
    """Return the remarks and the refusal."""
    remarks: list[str] = []
    text = refusal(str(control), successor or Successor(NEW), remarks.append)
    return "".join((*remarks, text))


def without_password(
    agent: FakeServer, *, link: str = "10.0.0.2:6783", target: str = "host1", option: str = ""
) -> None:
    links = [{"Name": "02:00:00:00:00:02", "NickName": "vps", "Address": link}]
    router = {"Encryption": False, "Connections": [], "Targets": [target], "Peers": [{"Connections": links}]}
    agent.responses["GET /peers"] = {"Version": "0.18.0", "Router": router}
    agent.responses["GET /report"] = {
        "Router": {"TrustedSubnets": ["192.0.2.0/24"]},
        "Configuration": {"Options": [option]},
    }
    members(agent)


def members(agent: FakeServer, *hosts: tuple[str, str, str]) -> None:
    rows = [("me", "0.18.0", "this host"), *hosts]
    agent.responses["GET /hosts"] = [dict(zip(("NickName", "Version", "State"), row, strict=True)) for row in rows]


def test_nothing_is_cut_without_an_agent(control: Path) -> None:
    assert check(control) == ""
    with socket.socket(socket.AF_UNIX) as of_killed_agent:
        of_killed_agent.bind(str(control))
        assert check(control) == ""


@pytest.mark.parametrize(("route", "version"), [("/version", "0.17.0"), ("/version", "0.9.0"), ("/report", "0.1.0\n")])
def test_older_agent_is_not_replaced(agent: FakeServer, control: Path, route: str, version: str) -> None:
    agent.responses = {f"GET {route}": version}
    text = check(control)
    assert f"This host runs {version.strip()}, and 9.0.0 can take over only from 0.18.0" in text
    assert "First upgrade this host and all others to 0.18.0" in text
    assert "commit 66d4c8972" in text
    assert "run 'weave stop', install 9.0.0, reboot, and" in text


@pytest.mark.parametrize("version", ["0.18.0", "0.18.1", "0.100.0", "1.0.0", "10.0.0"])
def test_supported_members_pass(agent: FakeServer, control: Path, version: str) -> None:
    members(agent, ("on", version, "connected"), ("off", version, "not connected"))
    assert check(control) == ""


def test_old_members_are_named_and_only_absent_ones_may_be_removed(agent: FakeServer, control: Path) -> None:
    members(agent, ("on", "0.17.0", "connected"), ("new", "0.18.0", "connected"))
    text = check(control)
    assert "before 0.18.0: on (0.17.0)." in text
    assert "rmpeer" not in text
    members(agent, ("off", "0.9.0", "not connected"))
    text = check(control)
    assert "before 0.18.0: off (0.9.0)." in text
    assert "'weave rmpeer NAME'" in text
    assert "'weave forget' has separated them" in text


def test_hosts_that_are_no_members_do_not_block(agent: FakeServer, control: Path) -> None:
    members(agent, ("stolen", "0.17.0", "revoked"), ("stranger", "0.17.0", "not admitted"))
    assert check(control) == ""


def test_restart_of_the_same_version_cuts_nothing_more(agent: FakeServer, control: Path) -> None:
    members(agent, ("off", "0.17.0", "not connected"))
    assert check(control, Successor("0.18.0")) == ""


def test_list_of_hosts_is_limited_and_printable(agent: FakeServer, control: Path) -> None:
    members(agent, *((f"h{number}\x1b[2J\n", "0.17.0", "connected") for number in range(12)))
    assert "h8[2J (0.17.0), h9[2J (0.17.0) and 2 more." in check(control)


@pytest.mark.parametrize("response", [Refusal(503, "busy"), Refusal(404, ""), "not JSON"])
def test_agent_that_cannot_be_asked_is_not_replaced(agent: FakeServer, control: Path, response: object) -> None:
    agent.responses["GET /hosts"] = response
    assert "cannot be asked what the upgrade would cut off" in check(control)


def test_agent_that_hangs_is_not_replaced(control: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(upgrade_check, "TIMEOUT_S", 0.01)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control))
        listener.listen()
        text = check(control)
    assert "no response within" in text
    assert ACCEPT in text


def test_agent_that_closes_the_connection_is_not_taken_for_a_stopped_one(control: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control))
        listener.listen()
        agent = threading.Thread(target=lambda: listener.accept()[0].close(), daemon=True)
        agent.start()
        text = check(control)
        agent.join()
    assert "cannot be asked what the upgrade would cut off" in text


def test_check_understands_the_routes_of_a_real_agent(control: Path) -> None:
    host = healthy_host()
    with serving(host, control.parent):
        assert check(control) == ""
    old = [put(peer_key(), PeerRecord("attic", "0.12.0", 6783, 0)), put(home_key(), HomeRecord("10.32.0.0/24", ""))]
    host.process(host.book.hears(1, Deltas((Store().write(Origin(PeerName("02:00:00:00:00:0c"), 1), old),))))
    with serving(host, control.parent):
        assert "could not return, because they last ran a release before 0.18.0: attic (0.12.0)." in check(control)


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({}, ""),
        ({"link": "203.0.113.2:41000"}, "vps (203.0.113.2)"),
        ({"link": "[2001:db8:7::2]:6783"}, "vps (2001:db8:7::2)"),
        ({"link": "[fe80::2%999]:6783"}, ""),
        ({"link": "192.0.2.77:6783"}, ""),
        ({"link": "203.0.113.2:6783", "option": "--node=n1", "target": "203.0.113.2:6783"}, ""),
        ({"link": "203.0.113.2:6783", "option": "--node=n1"}, "vps (203.0.113.2)"),
        ({"target": "203.0.113.3"}, "203.0.113.3"),
        ({"target": "2001:db8:7::3"}, "2001:db8:7::3"),
    ],
)
def test_public_links_and_targets_need_a_password(
    agent: FakeServer, control: Path, settings: dict[str, str], named: str
) -> None:
    without_password(agent, **settings)
    agent.responses["GET /peers"]["Router"]["Encryption"] = True
    text = check(control, Successor(NEW, has_password=False))
    assert f"would be cut off from {named}." in text if named else text == ""
    assert check(control, Successor(NEW, has_password=True)) == ""
    assert check(control, Successor(NEW, has_password=False, trusted=("0.0.0.0/0", "::/0"))) == ""


def test_absent_members_are_named_but_refuse_nothing(agent: FakeServer, control: Path) -> None:
    without_password(agent)
    agent.responses["GET /peers"]["Router"]["Encryption"] = True
    members(agent, ("off", "0.18.0", "not connected"))
    text = check(control, Successor(NEW, has_password=False))
    assert text == "members that are not connected were not examined for public addresses: off (0.18.0)"


@pytest.mark.parametrize("version", ["0.18.0", NEW])
def test_target_that_is_refused_already_does_not_block_a_change(agent: FakeServer, control: Path, version: str) -> None:
    without_password(agent, target="203.0.113.3")
    assert check(control, Successor(version, trusted=())) == ""


def test_link_is_cut_only_if_its_subnet_is_no_longer_trusted(agent: FakeServer, control: Path) -> None:
    without_password(agent, link="192.0.2.77:6783")
    assert check(control) == ""
    assert "would be cut off from vps (192.0.2.77)." in check(control, Successor(NEW, trusted=()))


def test_encryption_is_not_turned_off_under_a_public_link(agent: FakeServer, control: Path) -> None:
    without_password(agent, link="203.0.113.2:6783")
    agent.responses["GET /peers"]["Router"]["Encryption"] = True
    assert check(control) == ""
    assert "Keep the password" in check(control, Successor("0.18.0", has_password=False))


def test_preinst_carries_all_that_the_check_needs(agent: FakeServer, control: Path, tmp_path: Path) -> None:
    members(agent, ("vps", "0.17.0", "connected"))
    (script := tmp_path / "preinst").write_text(debian_package.maintainer_script("preinst", NEW))
    environment = {"PATH": "/usr/bin:/bin", "WEAVE_RUNTIME_DIR": str(control.parent), "TMPDIR": str(tmp_path)}
    result = subprocess.run(("sh", script, "upgrade"), env=environment, capture_output=True, text=True)
    assert (result.returncode, "before 0.18.0: vps (0.17.0)" in result.stderr) == (1, True), result.stderr
    assert list(tmp_path.iterdir()) == [script]


def test_check_agrees_with_the_agent_on_the_oldest_release() -> None:
    assert (upgrade_check.OLDEST, upgrade_check.OLDEST_COMMIT) == (oldest_peer.OLDEST, PREVIOUS)
