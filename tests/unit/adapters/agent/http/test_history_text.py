"""Tests `weave at` and `weave why` against a history file, without an agent."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.http.history_text import QueryError, UnknownSection, at, why, why_brief, why_json, why_text
from adapters.agent.storage.history import History
from adapters.command import history
from adapters.command.common import UsageError
from adapters.command.history import QueryFailed
from adapters.shared.agent_client import NotRunning, Refused
from adapters.shared.agent_process import write_options
from core.config import Config, SeedMode
from core.effects import Persist
from core.facts.causes import reason_of
from core.facts.keys import address_key, attachment_key, decided_key, home_key, link_key, peer_key, service_key
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    HomeRecord,
    LinkRecord,
    NameRecord,
    PeerRecord,
    SeedAccepted,
    ServiceRecord,
    TargetRecord,
    gone,
    put,
)
from core.ipam.address_range import universe_of
from core.ipam.ring.ring_membership import ring_id_of
from core.types import PeerName, Ticket, address_of
from core.views.why.evidence import LiveState
from crdt.fact import Change, Delta, Origin
from crdt.store import Store

ME = PeerName("7e:00:00:00:00:01")
OTHER = PeerName("7e:00:00:00:00:02")
UNIVERSE = universe_of("10.32.0.0/24")
CONFIG = Config(ME, "ann-now", universe=UNIVERSE, seed=SeedMode("seed", (ME, OTHER)))
DAY_MS = 1_700_000_000_000
NOW_MS = DAY_MS + 3_600_000
ADDRESS = address_of("10.32.0.7")


class HistoryWriter:
    """Writes the facts of two hosts to a history, at times given in seconds after `DAY_MS`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.store = Store()
        self.history = History(path, self.streams, size_max=1 << 20)
        self.history.begin({}, DAY_MS)

    def streams(self) -> list[Delta]:
        return [self.store.delta_for(origin, 0) for origin in self.store.origins()]

    def write(self, second: int, peer: PeerName, *changes: Change) -> None:
        delta = self.store.write(Origin(peer, 1), changes)
        self.history.append([(DAY_MS + 1000 * second, Persist(Ticket(1), (delta,), (), sync=True))])


@pytest.fixture
def path(tmp_path: Path) -> Path:
    writer = HistoryWriter(tmp_path / "history.db")
    ring = ring_id_of(UNIVERSE, (ME, OTHER))
    for peer, nickname in ((ME, "ann"), (OTHER, "bob")):
        writer.write(
            10,
            peer,
            put(peer_key(), PeerRecord(nickname, "0.1.0", 6783, 0)),
            put(home_key(), HomeRecord(str(UNIVERSE), ring)),
            put(decided_key(UNIVERSE), SeedAccepted(0, ME, (ME, OTHER))),
        )
    writer.write(20, ME, put(link_key(OTHER), LinkRecord("192.0.2.2:6783", True, True, "fastdp")))
    writer.write(20, ME, put("target/192.0.2.2", TargetRecord("192.0.2.2")))
    writer.write(21, OTHER, put(link_key(ME), LinkRecord("192.0.2.1:6783", False, True, "fastdp")))
    writer.write(
        30,
        ME,
        put(address_key("web", ADDRESS), AddressRecord(ADDRESS, 120, reason_of("attach"), DAY_MS + 30_000)),
        put(
            attachment_key("web", "ethwe"),
            AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/24",), "/n", True, "attach", DAY_MS + 30_000),
        ),
    )
    writer.write(40, ME, gone(link_key(OTHER), LinkRecord))
    writer.write(
        50,
        ME,
        gone(address_key("web", ADDRESS), AddressRecord),
        gone(attachment_key("web", "ethwe"), AttachmentRecord),
    )
    writer.write(
        60, OTHER, put(address_key("db", ADDRESS), AddressRecord(ADDRESS, 120, reason_of("claim"), DAY_MS + 60_000))
    )
    web = ServiceRecord("web", 1, "export", "tcp", 80, (), ("app:80",), (), "tcp", DAY_MS + 70_000)
    writer.write(70, OTHER, put(service_key("web"), web))
    writer.history.close()
    return writer.path


def query_at(path: Path, second: int, section: str, argument: str = "") -> str:
    return at(CONFIG, path, NOW_MS, f"{DAY_MS // 1000 + second}", section, argument)


def test_at_shows_the_services_that_existed_at_that_time(path: Path) -> None:
    before, after = (query_at(path, second, "status", "services").splitlines() for second in (65, 75))
    assert before[1:] == ["# the reasons for failed health checks are not recorded"]
    assert after[2:4] == ["NAME  KIND    PORT    HOSTS  TARGETS", "web   export  80/tcp  all    app:80"]
    assert "bob defined it (service export)" in query_at(path, 75, "why", "web")


def test_at_status_shows_the_state_at_that_time(path: Path) -> None:
    early, connected, disconnected = (query_at(path, second, "status") for second in (15, 35, 45))
    assert early.startswith(
        "# as of 2023-11-14 22:13:35 UTC on this host; the last change arrived at 2023-11-14 22:13:30\n"
    )
    assert "Name: 7e:00:00:00:00:01(ann)" in early, "the nickname at that time"
    assert "Connections: 0\n" in early
    assert "Connections: 1 (1 established)" in connected
    assert "Peers: 2 (with 2 established connections)" in connected
    assert "Connections: 0\n" in disconnected
    assert "Status: ready" in early


def test_at_status_shows_the_past_ip_range_not_the_configured_one(path: Path) -> None:
    for universe in (None, universe_of("10.99.0.0/16")):
        moved = replace(CONFIG, universe=universe)
        assert "Range: 10.32.0.0/24" in at(moved, path, NOW_MS, f"{DAY_MS // 1000 + 35}", "status", "")


def test_at_shows_past_connections_peers_targets_ipam_and_containers(path: Path) -> None:
    assert "-> 192.0.2.2:6783        established fastdp 7e:00:00:00:00:02(bob)" in query_at(
        path, 35, "status", "connections"
    )
    assert "7e:00:00:00:00:02(bob)" in query_at(path, 35, "status", "peers")
    assert query_at(path, 35, "status", "targets").endswith("\n192.0.2.2\n")
    ipam = query_at(path, 35, "status", "ipam")
    assert "(ann)                     128 IPs (50.0% of total) (1 active)" in ipam
    assert "unreachable" not in ipam
    assert "unreachable!" in query_at(path, 45, "status", "ipam")
    assert "02:00:00:00:00:07 10.32.0.7/24" in query_at(path, 35, "ps")
    assert "02:00:00:00:00:07" not in query_at(path, 55, "ps")


def test_at_report_includes_as_of_and_accepts_a_template(path: Path) -> None:
    report = json.loads(query_at(path, 35, "report"))
    assert report["AsOf"] == {
        "AskedMS": DAY_MS + 35_999,
        "LearntMS": DAY_MS + 30_000,
        "Entry": report["AsOf"]["Entry"],
        "ClockWasSetBack": False,
        "Gap": "",
    }
    assert report["IPAM"]["ActiveIPs"] == 1
    assert query_at(path, 35, "report", "{{.Router.NickName}}") == "ann"
    with pytest.raises(QueryError, match="field Nothing"):
        query_at(path, 35, "report", "{{.Nothing}}")


def test_at_why_ignores_later_events(path: Path) -> None:
    assert "10.32.0.7 is held by web on ann\n" in query_at(path, 35, "why", "10.32.0.7")
    released = query_at(path, 55, "why", "10.32.0.7")
    assert "10.32.0.7 is not in use\n" in released
    assert "ann released it from web" in released
    assert "bob" not in released.partition("its range")[0]


def test_why_lists_the_previous_holders_of_an_address(path: Path) -> None:
    explanation = why(CONFIG, path, NOW_MS, None, "10.32.0.7")
    text = why_text(explanation)
    assert text.startswith(
        "10.32.0.7 is held by db on bob\n"
        "  2023-11-14 22:14:20  bob allocated it to db (claim)  [7e:00:00:00:00:02@1 #5]\n"
        "  2023-11-14 22:14:10    ann released it from web  [7e:00:00:00:00:01@1 #9]\n"
        "  2023-11-14 22:13:50    previously, ann allocated it to web (attach)  [7e:00:00:00:00:01@1 #6]\n"
    )
    document = json.loads(why_json(explanation))
    assert (document["kind"], document["steps"][0]["at_ms"]) == ("address", DAY_MS + 60_000)


def test_why_replaces_control_characters_in_nicknames(path: Path, tmp_path: Path) -> None:
    writer = HistoryWriter(tmp_path / "other.db")
    writer.write(1, OTHER, put(peer_key(), PeerRecord("a\x1b[2J\nb", "0.1.0", 6783, 0)))
    text = why_text(why(CONFIG, None, NOW_MS, writer.streams(), OTHER))
    assert text.startswith("a?[2J?b (7e:00:00:00:00:02) is unreachable from this host\n")


def test_why_works_with_a_missing_or_corrupt_history(path: Path, tmp_path: Path) -> None:
    writer = HistoryWriter(tmp_path / "other.db")
    writer.write(1, ME, put(peer_key(), PeerRecord("ann", "0.1.0", 6783, 0)))
    assert why(CONFIG, None, NOW_MS, writer.streams(), "ann").headline == f"ann ({ME}) is this host"
    path.write_bytes(b"rubbish" * 1000)
    explanation = why(CONFIG, path, NOW_MS, writer.streams(), "10.32.0.7")
    assert any("cannot read the history" in step.text for step in explanation.steps)


def test_at_rejects_unknown_sections_and_times_without_history(path: Path) -> None:
    with pytest.raises(UnknownSection):
        query_at(path, 35, "status", "everything")
    with pytest.raises(UnknownSection):
        query_at(path, 35, "sing")
    with pytest.raises(QueryError, match="begins at 2023-11-14 22:13:20"):
        at(CONFIG, path, NOW_MS, "2023-11-14T22:00:00Z", "status", "")
    with pytest.raises(QueryError, match="there is no history"):
        at(CONFIG, path.with_name("none"), NOW_MS, "-1m", "status", "")


# Argument parsing.


class Requested(Exception):
    """Carries the path that was requested."""


def requested_path(*args: str, verb: str = "at") -> str:
    def record(_method: str, path: str) -> str:
        raise Requested(path)

    with pytest.raises(Requested) as caught:
        history.VERBS[verb](list(args), record)
    return str(caught.value)


def test_at_and_why_arguments_are_encoded_as_query_parameters() -> None:
    assert requested_path("-5m", "status") == "/at?time=-5m&what=status&argument="
    assert requested_path("5m", "ago", "status", "ipam") == "/at?time=5m+ago&what=status&argument=ipam"
    assert requested_path("2026-11-25", "10:15", "ps", "web") == "/at?time=2026-11-25+10%3A15&what=ps&argument="
    assert requested_path("10:15", "report", "-f", "{{.A}}") == "/at?time=10%3A15&what=report&argument=%7B%7B.A%7D%7D"
    assert requested_path("10:15", "why", "a b") == "/at?time=10%3A15&what=why&argument=a+b"
    assert requested_path("--json", "web", verb="why") == "/why?what=web&format=json"


@pytest.mark.parametrize(
    "args",
    [(), ("-5m",), ("-5m", "sing"), ("-5m", "status", "a", "b"), ("-5m", "report", "-f"), ("-5m", "why"), ("ago",)],
)
def test_at_rejects_invalid_arguments(args: tuple[str, ...]) -> None:
    with pytest.raises(UsageError):
        history.at(list(args), lambda *_: "")


@pytest.mark.parametrize("args", [(), ("a", "b"), ("--yaml",), ("--json",)])
def test_why_requires_exactly_one_subject(args: tuple[str, ...]) -> None:
    with pytest.raises(UsageError):
        history.why(list(args), lambda *_: "")


def test_at_ps_shows_only_the_requested_containers() -> None:
    response = "# as of then\nweb 02:00 10.1/8\ndb 02:01 10.2/8\n"
    assert history.at(["-5m", "ps", "db"], lambda *_: response) == "# as of then\ndb 02:01 10.2/8\n"


def test_at_reports_the_error_response_of_the_agent() -> None:
    def refuse(*_: str) -> str:
        raise Refused(400, "no such time")

    with pytest.raises(QueryFailed, match="no such time"):
        history.at(["-5m", "status"], refuse)


def test_at_and_why_read_the_history_file_if_no_agent_is_running(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    options = ["--name", ME, "--docker-api=", "--ipalloc-range", str(UNIVERSE), "--data-dir", str(path.parent)]
    write_options(path.parent, options)
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(path.parent))
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[5]))

    def agent_down(*_: str) -> str:
        raise NotRunning("no agent")

    assert "(ann)" in history.at([str(DAY_MS // 1000 + 35), "status"], agent_down)
    assert history.why(["10.32.0.7"], agent_down).startswith("10.32.0.7 is held by db on bob\n")
    with pytest.raises(QueryFailed, match="in the future"):
        history.at(["2999-01-01", "status"], agent_down)
    monkeypatch.setattr(history, "is_terminal", lambda: True)
    assert history.at([str(DAY_MS // 1000 + 55), "why", "10.32.0.7"], agent_down).splitlines()[1:3] == [
        "10.32.0.7 is not in use",
        "  ann released it from web at 2023-11-14 22:14:10 UTC",
    ]


def link_to(peer: PeerName, *, is_up: bool = True) -> Change:
    return put(link_key(peer), LinkRecord("192.0.2.2:6783", True, is_up, "sleeve" if is_up else ""))


def connected_pair(path: Path) -> HistoryWriter:
    """Return the history of `ann`, which is connected to `bob`, the host of the name `mail`."""
    writer = HistoryWriter(path)
    writer.write(1, ME, put(peer_key(), PeerRecord("ann", "0.1.0", 6783, 0)), link_to(OTHER))
    mail = NameRecord("c", "mail.weave.local.", ADDRESS, -1, reason_of("dns-add"), DAY_MS)
    bob = put(peer_key(), PeerRecord("bob", "0.1.0", 6783, 0))
    home = put(home_key(), HomeRecord("", ""))
    writer.write(2, OTHER, bob, home, link_to(ME), put(f"dns/mail.weave.local./c/{ADDRESS:x}", mail))
    return writer


def test_why_lists_outages_with_their_start_and_length(tmp_path: Path) -> None:
    writer = connected_pair(tmp_path / "history.db")
    # The clock is set back during the second outage.
    for second, is_up in ((40, False), (57, True), (160, False), (130, True), (3_400, False)):
        writer.write(second, ME, link_to(OTHER, is_up=is_up))
    writer.write(3_455, ME, gone(link_key(OTHER), LinkRecord))
    assert why_brief(why(CONFIG, writer.path, NOW_MS, writer.streams(), "bob")).splitlines()[2:5] == [
        "  the current outage, 3 min 20 s so far, began at 2023-11-14 23:10:00 UTC",
        "  an outage of unknown length began at 2023-11-14 22:16:00 UTC",
        "  an outage of 17 s began at 2023-11-14 22:14:00 UTC",
    ]


def test_why_does_not_date_an_outage_that_is_older_than_the_history(tmp_path: Path) -> None:
    writer = connected_pair(tmp_path / "deleted.db")
    writer.write(40, ME, link_to(OTHER, is_up=False))
    writer.history = History(path := tmp_path / "history.db", writer.streams, size_max=1 << 20)
    writer.history.begin({}, DAY_MS + 100_000)
    assert "the current outage began before this host's history" in why_text(why(CONFIG, path, NOW_MS, None, "bob"))
    writer.write(160, ME, link_to(OTHER))
    text = why_brief(why(CONFIG, path, NOW_MS, None, "bob"))
    assert "an outage that began before this host's history ended at 2023-11-14 22:16:00 UTC" in text


def test_why_and_at_follow_the_data_path_while_the_control_connection_is_open(tmp_path: Path) -> None:
    writer = connected_pair(tmp_path / "history.db")
    writer.write(40, ME, link_to(OTHER, is_up=False))

    def headline(what: str, *served: PeerName) -> str:
        return why(CONFIG, None, NOW_MS, writer.streams(), what, agent=LiveState(served=frozenset(served))).headline

    assert headline("bob") == f"bob ({OTHER}) is unreachable from this host"
    assert headline("mail") == "mail.weave.local. resolves to no address; 1 withheld"
    assert headline("mail", OTHER) == "mail.weave.local. resolves to 10.32.0.7", "during the hold-down"
    assert ["withheld" in query_at(writer.path, second, "status", "dns") for second in (30, 50)] == [False, True]
