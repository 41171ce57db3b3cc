"""Tests in a real browser that updates reach every part of the web UI, and disturb nothing that the user is doing.

`tests/kernel/agents/test_web_ui.py` kills and freezes a real agent.
"""

import itertools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from adapters.agent.web_ui import event_stream
from adapters.agent.web_ui import routes as routes_module
from adapters.shared.clock import now
from core.views.topology_map.snapshot import Picture
from tests.support.browser import TIMEOUT_S, Browser
from tests.support.waiting import eventually
from tests.unit.adapters.agent.web_ui.pages import (
    IN_BROWSER,
    PHONE,
    Playback,
    await_text,
    is_visible,
    navigate,
    served,
    show,
    text_of,
)
from tests.unit.adapters.agent.web_ui.sample_network import Sample, routes_for
from tests.unit.core.views.topology_map.mapped_shop import MappedShop

pytestmark = IN_BROWSER
SELECTED = "getSelection().toString()"


@dataclass(frozen=True)
class Busy(Playback):
    """Has another rate on each link at every reading, so that the order of the links changes too."""

    readings: Iterator[int] = field(default_factory=itertools.count)

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        number = next(self.readings)
        return {key: (100 + number + 400 * ((number + at) % 2), 0) for at, key in enumerate(self.picture()["links"])}


@pytest.fixture(autouse=True)
def quick_updates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_stream, "RATES_S", 0.2)
    monkeypatch.setattr(event_stream, "SHARE_MAX", 1.0)


@pytest.fixture
def shop() -> MappedShop:
    return MappedShop()


@pytest.fixture
def pictures(tab: Browser, shop: MappedShop) -> Iterator[list[Picture]]:
    """Show the shop, and yield the list whose last map the page follows."""
    source = Busy(1, 1, pictures=[shop.picture()])
    with served(source) as url:
        show(tab, url)
        yield source.pictures


def await_updates(page: Browser, element: str) -> None:
    """Wait until the text of an element has changed twice."""
    for _ in range(2):
        page.evaluate(f"window.before = document.getElementById({element!r}).innerText")
        page.wait_for(f"document.getElementById({element!r}).innerText !== window.before")


def select(page: Browser, selector: str) -> str:
    page.evaluate(f"getSelection().selectAllChildren(document.querySelector({selector!r}))")
    return str(page.evaluate(SELECTED))


def test_selected_command_survives_changing_rates_and_a_new_map(
    tab: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    await_text(navigate(tab, "host=home"), "details", "B/s out")
    assert select(tab, "#details .hint code") == "weave why home"
    await_updates(tab, "details")
    shop.crash_db()
    pictures.append(shop.picture())
    await_text(tab, "details", "shop-db-1 stopped")
    assert tab.evaluate(SELECTED) == "weave why home"


def test_selected_cell_survives_while_the_rates_reorder_the_rows(tab: Browser) -> None:
    with served(Busy(1, 1, pictures=[Sample(3, 3).picture()])) as url:
        await_text(show(tab, f"{url}#list=links&sort=out"), "table", "B/s")
        name = select(tab, "#table tbody th")
        await_updates(tab, "table")
        assert tab.evaluate(SELECTED) == name != ""
        assert tab.console == []


def test_focused_event_keeps_the_focus_when_others_arrive(
    tab: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.crash_db()
    pictures.append(shop.picture())
    await_text(tab, "events", "shop is down")
    focused = tab.evaluate("document.querySelector('#events button').focus(), document.activeElement.innerText")
    shop.start(shop.vps, "cache")
    pictures.append(shop.picture())
    await_text(tab, "events", "shop-cache-1")
    assert tab.evaluate("document.activeElement.innerText") == focused


def test_selected_problem_is_in_the_url_also_once_it_is_resolved(
    tab: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.disconnect()
    pictures.append(shop.picture())
    await_text(navigate(tab, "list=problems&find=unreachable"), "table", "home")
    tab.evaluate("document.querySelector('#table tbody button').click()")
    await_text(tab, "details", "Kind peer-unreachable")
    url = tab.evaluate("location.href")
    await_text(show(tab, url), "details", "Kind peer-unreachable")
    pictures.append(pictures[0])
    await_text(show(tab, url), "details", "PROBLEM Resolved")


def test_url_of_an_item_that_does_not_exist_gets_a_notice(tab: Browser, pictures: list[Picture]) -> None:
    await_text(navigate(tab, "service=gone"), "notice", "does not exist")


def test_search_results_follow_the_map(tab: Browser, shop: MappedShop, pictures: list[Picture]) -> None:
    await_text(navigate(tab, "find=cache"), "found", "0 found")
    shop.start(shop.vps, "cache")
    pictures.append(shop.picture())
    await_text(tab, "found", "1 found")


@pytest.mark.parametrize(("text", "selection"), [("198.18.0.2", "host=bob"), ("only-db", "policy=shop%2Fonly-db")])
def test_search_finds_the_address_of_a_host_and_a_policy(tab: Browser, text: str, selection: str) -> None:
    with served(Sample(3, 8)) as url:
        await_text(show(tab, f"{url}#find={text}"), "found", "1 found")
        tab.evaluate("document.getElementById('search').focus()")
        tab.press("Enter")
        assert tab.evaluate("location.hash").startswith(f"#{selection}&")


def test_age_advances_although_nothing_changes(tab: Browser) -> None:
    picture = Sample(1, 1).picture()
    peers = {key: {**item, "born_ms": now().wall_ms} for key, item in picture["peers"].items()}
    with served(Playback(1, 1, pictures=[{**picture, "peers": peers}])) as url:
        await_text(show(tab, f"{url}#host=ann"), "details", " ago")
        await_updates(tab, "details")


def test_skip_link_opens_the_lists_and_keeps_the_selection(tab: Browser, pictures: list[Picture]) -> None:
    navigate(tab, "host=home").evaluate("document.querySelector('.skip').focus()")
    tab.press("Enter")
    tab.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    assert tab.evaluate("[location.hash, document.activeElement.id]") == ["#host=home&list=peers", "list-peers"]
    assert tab.evaluate("document.getElementById('graph').hidden")


def test_phone_scrolls_to_the_details_of_a_tapped_row_and_keeps_the_focus_clear_of_the_footer(tab: Browser) -> None:
    tab.device(PHONE, 664, is_phone=True)
    with served(Sample(5, 60)) as url:
        show(tab, f"{url}#list=peers").evaluate("document.querySelector('#table tbody button').click()")
        await_text(tab, "details", "HOST")
        assert is_visible(tab, "document.querySelector('#details h2')")
        tab.evaluate("document.querySelector('#details button').focus()")
        for _ in range(16):
            tab.press("Tab")
            assert is_visible(tab, "document.activeElement"), tab.evaluate("document.activeElement.innerText")


@pytest.mark.nightly("off the main path")
def test_one_browser_has_all_sessions_and_a_further_tab_explains_the_limit(
    tab: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    limit = 7  # One more than the HTTP connections of a browser.
    for module in (event_stream, routes_module):
        monkeypatch.setattr(module, "CLIENTS_MAX", limit)
    routes = routes_for(Sample(2, 2))
    with served(routes) as url:
        others: list[str] = []
        try:
            for _ in range(limit):
                others.append(tab.open_other_tab(url))
                eventually(lambda: routes.looking == len(others), timeout_s=TIMEOUT_S)
            tab.open(url)
            await_text(tab, "banner", f"The agent already serves {limit} web UI sessions")
            tab.close_other_tab(others.pop())
            await_text(tab, "feed", "live")
            tab.evaluate("document.getElementById('earlier').click()")
            await_text(tab, "events-title", "Events from")
        finally:
            for other in others:
                tab.close_other_tab(other)


def test_proxy_that_does_not_forward_websockets_is_named(tab: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(web.WebSocketResponse, "can_prepare", lambda *_: False)
    with served(Sample(1, 1)) as url:
        tab.open(url)
        await_text(tab, "banner", "a reverse proxy must forward WebSockets")


def test_map_that_the_agent_no_longer_updates_is_stale_despite_heartbeats(
    tab: Browser, pictures: list[Picture], monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(event_stream, "OVERDUE_S", -3600.0)
        await_text(tab, "banner", "has stopped updating the map")
        await_text(tab, "health", "status unknown")
    await_text(tab, "health", "healthy")


def test_past_stays_selected_through_a_restart_of_the_agent(tab: Browser) -> None:
    with served(Sample(3, 3)) as url:
        show(tab, f"{url}#host=ann").evaluate("document.getElementById('earlier').click()")
        await_text(tab, "events-title", "Events from")
    await_text(tab, "feed", "stale")
    tab.evaluate("document.getElementById('earlier').click()")
    await_text(tab, "when", "(not loaded)")
    with served(Sample(3, 3), urlsplit(url).port or 0):
        tab.wait_for("/^[-0-9: ]+UTC$/.test(document.getElementById('when').innerText)")
        assert (text_of(tab, "feed"), text_of(tab, "banner")) == ("past", "")
        await_text(tab, "details", "HOST ann")
