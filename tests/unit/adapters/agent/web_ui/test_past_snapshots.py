"""Tests the web UI's history view: past topology maps, and the histogram of changes over time."""

import json
import sys
from pathlib import Path

import pytest

from adapters.agent.http.history_text import QueryError
from adapters.agent.storage.history import History
from adapters.agent.web_ui.past_snapshots import COLUMNS, TopologyHistory
from core.config import Config
from core.effects import Persist
from core.facts.keys import attachment_key, link_key, peer_key
from core.facts.types import AttachmentRecord, LinkRecord, PeerRecord, gone, put
from core.types import PeerName, Ticket
from crdt.fact import Change, Origin
from crdt.store import Store
from tests.unit.core.views.linked_hosts import star

ME = PeerName("7e:00:00:00:00:01")
CONFIG = Config(ME, "ann")
BEGIN_MS = 1_700_000_000_000
WEB = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.7/12",), "/run/netns/web", True, "attach", 7)


@pytest.fixture
def history(tmp_path: Path) -> TopologyHistory:
    store, path = Store(), tmp_path / "history.db"
    history = History(path, lambda: [store.delta_for(origin, 0) for origin in store.origins()], size_max=1 << 20)

    def write(second: int, change: Change) -> None:
        delta = store.write(Origin(ME, 1), (change,))
        history.append([(BEGIN_MS + 1000 * second, Persist(Ticket(1), (delta,), (), sync=True))])

    history.begin({}, BEGIN_MS)
    write(10, put(peer_key(), PeerRecord("ann", "0.1.0", 6783, 0)))
    write(20, put(attachment_key("web", "ethwe"), WEB))
    history.close()
    return TopologyHistory(CONFIG, path)


def test_past_routes_of_a_host_are_those_of_that_time(tmp_path: Path) -> None:
    network, path = star(2), tmp_path / "history.db"
    vps, home1, home2 = network.peers.values()
    store = network.store
    history = History(path, lambda: [store.delta_for(origin, 0) for origin in store.origins()], size_max=1 << 20)
    history.begin({}, BEGIN_MS)
    lost = store.write(Origin(vps, 1), (gone(link_key(home2), LinkRecord),))
    history.append([(BEGIN_MS + 10_000, Persist(Ticket(1), (lost,), (), sync=True))])
    history.close()
    past = TopologyHistory(Config(vps, "vps"), path)
    before, after = (json.loads(past.routes(str(BEGIN_MS + ms), home1)) for ms in (5_000, 10_000))
    assert ([item["relays"] for item in before.values()], after) == ([{home1: [vps]}], {})
    with pytest.raises(QueryError, match="invalid time"):
        past.routes("yesterday", home1)


def test_past_map_shows_the_state_at_that_time(history: TopologyHistory) -> None:
    before, after = (json.loads(history.then(str(BEGIN_MS + second * 1000))) for second in (19, 20))
    assert (list(before["picture"]["peers"]), list(before["picture"]["containers"])) == ([ME], [])
    assert list(after["picture"]["containers"]) == [f"{ME}\tweb\tethwe"]
    assert (after["at_ms"], after["learnt_ms"]) == (BEGIN_MS + 20_000, BEGIN_MS + 20_000)


def test_past_map_lists_the_changes_since_an_earlier_time(history: TopologyHistory) -> None:
    def changes_since(since_ms: int) -> list[str]:
        return [line["text"] for line in json.loads(history.then(str(BEGIN_MS + 30_000), str(since_ms)))["news"]]

    assert changes_since(BEGIN_MS + 15_000) == ["web on ann is attached with 10.32.0.7/12"]
    assert changes_since(BEGIN_MS + 25_000) == []
    assert changes_since(BEGIN_MS - 1) == [], "nothing is known before the history begins"


def test_histogram_counts_changes_but_not_the_initial_snapshot(history: TopologyHistory) -> None:
    histogram = json.loads(history.columns(BEGIN_MS + 40_000))
    assert (histogram["begin_ms"], histogram["end_ms"], len(histogram["columns"])) == (
        BEGIN_MS,
        BEGIN_MS + 40_000,
        COLUMNS,
    )
    assert [index for index, count in enumerate(histogram["columns"]) if count] == [COLUMNS // 4 - 1, COLUMNS // 2 - 1]


def test_histogram_loses_no_changes_after_a_backward_clock_step(history: TopologyHistory) -> None:
    histogram = json.loads(history.columns(BEGIN_MS + 1))
    assert histogram["end_ms"] == BEGIN_MS + 20_000
    assert sum(histogram["columns"]) == 2


@pytest.mark.parametrize("at", ["", "x", "-1", "1e9", "²", "9" * 16, "١٢٣", str(sys.maxsize)])
def test_invalid_time_is_rejected(history: TopologyHistory, at: str) -> None:
    with pytest.raises(QueryError, match="invalid time"):
        history.then(at)


def test_time_before_the_history_or_disabled_history_is_an_error(history: TopologyHistory) -> None:
    with pytest.raises(QueryError, match="begins at"):
        history.then(str(BEGIN_MS - 1))
    with pytest.raises(QueryError, match="--history-size 0"):
        TopologyHistory(CONFIG, None).then(str(BEGIN_MS))
