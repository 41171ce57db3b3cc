"""Tests in a real browser that the web UI shows the past as a real history file has recorded it."""

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from adapters.agent.storage.history import History
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.shared.clock import now
from core.effects import Persist
from core.events import PolicyRemove, PolicySet
from core.types import Ticket
from tests.support.browser import Browser
from tests.unit.adapters.agent.web_ui.pages import (
    IN_BROWSER,
    Playback,
    await_text,
    column,
    details,
    navigate,
    served,
    show,
    text_of,
    texts_of,
)
from tests.unit.adapters.agent.web_ui.sample_network import routes_for
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.topology_map.mapped_shop import MappedShop

pytestmark = IN_BROWSER
POLICY = policy("closed", {"podSelector": {}, "policyTypes": ["Ingress"]}, "shop")
BEGIN_MS = (now().wall_ms // 1000 - 3600) * 1000
APPLIED_MS, REMOVED_MS, LOST_MS = BEGIN_MS + 600_000, BEGIN_MS + 1_200_000, BEGIN_MS + 1_800_900
"""A policy is in force for ten minutes. Later, `home` becomes unreachable, late in a second."""


def iso(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def clock(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def record(shop: MappedShop, path: Path) -> None:
    store = shop.vps.replica.store
    history = History(path, lambda: [store.delta_for(origin, 0) for origin in store.origins()], size_max=1 << 20)
    shop.wait()
    history.begin({}, BEGIN_MS)
    steps = {
        APPLIED_MS: lambda: shop.vps.command(PolicySet((POLICY,), "anna")),
        REMOVED_MS: lambda: shop.vps.command(PolicyRemove(("shop/closed",), "anna")),
        LOST_MS: shop.disconnect,
    }
    for at_ms, step in steps.items():
        known = store.have()
        step()
        shop.wait()
        deltas = tuple(store.delta_for(origin, seq) for origin, seq in known.items() if store.have()[origin] > seq)
        history.append([(at_ms, Persist(Ticket(1), deltas, (), sync=True))])
    history.close()


@pytest.fixture(scope="module")
def shop() -> MappedShop:
    return MappedShop()


@pytest.fixture(scope="module")
def url(shop: MappedShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    path = tmp_path_factory.mktemp("history") / "history.db"
    record(shop, path)
    source = Playback(1, 1, pictures=[shop.picture()])
    with served(routes_for(source, TopologyHistory(shop.vps.replica.config, path))) as address:
        yield address


def await_past(page: Browser) -> Browser:
    await_text(page, "events-title", "Events from")
    return page


def view_of(page: Browser) -> list[str]:
    return [text_of(page, name) for name in ("health", "counts", "details", "events-title", "events", "when")]


def test_copied_url_shows_the_state_and_the_events_of_the_step_back(tab: Browser, url: str) -> None:
    show(tab, url).wait_for("!document.getElementById('earlier').disabled")
    tab.evaluate("document.getElementById('earlier').click()")
    await_text(await_past(tab), "events", "home is unreachable")
    view = view_of(tab)
    assert view_of(await_past(show(tab, tab.evaluate("location.href")))) == view


def test_url_keeps_the_milliseconds(tab: Browser, url: str) -> None:
    await_text(await_past(show(tab, f"{url}#at={iso(LOST_MS - 1)}")), "health", "no problem recorded")
    await_text(navigate(tab, f"at={iso(LOST_MS)}"), "health", "shop is down")
    assert text_of(await_past(show(tab, tab.evaluate("location.href"))), "health").startswith("shop is down")


def test_policy_is_listed_while_it_was_in_force(tab: Browser, url: str) -> None:
    await_past(show(tab, f"{url}#policy=shop/closed&list=policies&at={iso(APPLIED_MS)}"))
    assert column(tab, 0) == ["shop/closed"]
    assert set(column(tab, 2)[0].split()) == {"shop-db-1", "shop-web-1"}
    assert "anna" in details(tab)
    assert " ago" not in details(tab)
    await_text(navigate(tab, f"list=policies&at={iso(REMOVED_MS)}"), "table", "Policies: 0")


def test_past_has_addresses_and_claims_nothing_about_the_present(tab: Browser, url: str, shop: MappedShop) -> None:
    await_past(show(tab, f"{url}#at={iso(APPLIED_MS)}"))
    assert text_of(tab, "feed") == "past"
    assert "Disk" not in details(tab)
    labels = texts_of(tab)
    assert shop.web.addresses["shop_default"] in labels
    assert not [label for label in labels if "waiting" in label]
    await_text(navigate(tab, f"container=shop-web-1&at={iso(APPLIED_MS)}"), "details", "CONTAINER")
    assert "Waiting for" not in details(tab)
    await_text(navigate(tab, f"host=home&at={iso(APPLIED_MS)}"), "details", "Last contact not recorded")
    await_text(navigate(tab, f"link=vps&to=home&at={iso(APPLIED_MS)}"), "details", "LINK")
    assert "Rate" not in details(tab)


def test_time_outside_the_history_gets_a_notice_until_another_is_chosen(tab: Browser, url: str) -> None:
    await_past(show(tab, f"{url}#at=2020-01-01T00:00:00Z"))
    missing = "The state at 2020-01-01 00:00:00 UTC is not available"
    assert f"{missing}: this host's history begins at {clock(BEGIN_MS)}" in text_of(tab, "notice")
    await_text(navigate(tab, "at=2999-01-01T00:00:00Z"), "notice", "this host's history ends at")
    tab.evaluate("document.getElementById('live').click()")
    await_text(tab, "feed", "live")
    assert text_of(tab, "notice") == ""


def test_time_without_a_history_gets_a_notice_and_shows_the_present(tab: Browser, shop: MappedShop) -> None:
    source = Playback(1, 1, pictures=[shop.picture()])
    with served(routes_for(source, TopologyHistory(shop.vps.replica.config, None))) as address:
        await_text(show(tab, f"{address}#host=home&at={iso(APPLIED_MS)}"), "notice", "--history-size 0")
        await_text(tab, "details", "HOST home")


def test_past_that_cannot_be_loaded_is_not_passed_off_as_loaded(tab: Browser, url: str) -> None:
    show(tab, url).wait_for("!document.getElementById('earlier').disabled")
    tab.block("*/picture/then*")
    try:
        tab.evaluate("document.getElementById('earlier').click()")
        await_text(tab, "banner", "could not be loaded")
        assert "(not loaded)" in text_of(tab, "when")
    finally:
        tab.block()
    tab.evaluate("document.getElementById('earlier').click()")
    assert text_of(await_past(tab), "banner") == ""
