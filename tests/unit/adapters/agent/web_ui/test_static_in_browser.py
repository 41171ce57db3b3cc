"""Tests the web UI in a real browser with a synthetic network: labels, lists, deep links, and exporting the map.

`tests/kernel/agents/test_web_ui.py` uses a real agent. These tests share one browser, because it is slow to start.
"""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.request import urlopen
from xml.etree import ElementTree

import pytest

from core.views.topology_map.snapshot import Picture
from tests.support.browser import Browser
from tests.unit.adapters.agent.web_ui.pages import (
    EXPORT_SCRIPT,
    IN_BROWSER,
    SVG,
    Playback,
    await_text,
    column,
    details,
    navigate,
    served,
    show,
    texts_of,
)
from tests.unit.core.views.projects.placed_shop import SIGTERM
from tests.unit.core.views.topology_map.mapped_shop import MappedShop

pytestmark = IN_BROWSER
ROOT = Path(__file__).parents[5]
EVIL = "<img src=x onerror=alert(1)>&amp;"


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """Yield the URL of a network with 20 hosts and 200 containers, one of which has HTML markup as its name."""
    program = str(Path(__file__).with_name("sample_network.py"))
    command = (sys.executable, program, "0", "20", "200", EVIL)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={"PYTHONPATH": str(ROOT)}) as process:
        assert process.stdout is not None, "stdout is a pipe"
        yield process.stdout.readline().strip()
        process.terminate()


@pytest.fixture(scope="module")
def browser(chromium: Browser, url: str) -> Browser:
    chromium.device(1440, 900)
    return show(chromium, url)


@pytest.fixture
def page(browser: Browser) -> Browser:
    return navigate(browser, "")


def test_map_labels_hosts_containers_services_and_policies_by_name_not_id(page: Browser, url: str) -> None:
    texts = texts_of(page)
    for expected in ("ams-01", "web-1", "coredns", "shop", "web :8080", "shop/only-db"):
        assert expected in texts
    assert "weave:expose" not in texts
    with urlopen(f"{url}picture") as response:
        containers = json.load(response)["containers"].values()
    assert len(containers) == 201
    assert page.evaluate("document.getElementById('counts').innerText").count("200"), (
        "the host is not counted as a container"
    )
    hashes = [item["container"][:8] for item in containers if item["container"] != "weave:expose"]
    assert not [text for text in texts if any(prefix in text for prefix in hashes)]


def test_a_host_shows_the_network_of_each_exposed_address(page: Browser) -> None:
    assert "10.32.99.1/12, 10.61.0.17/22 (shop_default)" in details(navigate(page, "#host=ams-01"))


def test_zooming_in_shows_container_addresses_and_ports(page: Browser) -> None:
    assert "10.48.0.1" not in texts_of(page)
    page.evaluate("document.getElementById('canvas').focus()")
    page.press("Enter")
    page.press("Enter")
    for _ in range(6):
        page.press("+")
    assert [text for text in texts_of(page) if text.startswith("port ")]
    assert "10.48.0.1" in texts_of(page)


def test_arrow_keys_move_between_containers_in_layout_order(page: Browser) -> None:
    navigate(page, "#host=ams-02")
    page.evaluate("document.getElementById('canvas').focus()")
    selected = []
    for key in ("Enter", "ArrowDown", "ArrowRight", "ArrowUp"):
        page.press(key)
        selected.append(page.evaluate("new URLSearchParams(location.hash.slice(1)).get('container')"))
    assert selected == ["billing-worker-7", "coredns-54kg2j92c-8kg84", "shop-cache-16", "shop-cache-14"]


def test_markup_in_names_is_escaped_in_the_page_url_and_svg_export(page: Browser) -> None:
    navigate(page, f"#container={EVIL.replace('&', '%26')}")
    assert EVIL in details(page)
    assert page.evaluate("location.hash").startswith("#container=%3Cimg")
    page.evaluate("document.getElementById('closer').click(); document.getElementById('closer').click()")
    assert [text for text in texts_of(page) if text.startswith("<img src=x")]
    assert page.evaluate("document.querySelectorAll('img[src=x]').length") == 0


def test_url_restores_the_selection_and_the_time(page: Browser) -> None:
    page.evaluate("document.getElementById('canvas').focus()")
    page.press("Enter")
    page.press("ArrowRight")
    assert page.evaluate("location.hash") == "#host=ams-02"
    page.evaluate("document.getElementById('earlier').click()")
    page.wait_for("location.hash.includes('&at=')")
    page.wait_for("document.getElementById('when').textContent.endsWith('UTC')")  # No longer "(loading)".
    address, when = page.evaluate("[location.href, document.getElementById('when').textContent]")
    reopened = show(page, address)
    reopened.wait_for("document.body.dataset.mode === 'past'")
    reopened.wait_for(f"document.getElementById('when').textContent === {when!r}")
    reopened.wait_for("document.getElementById('details').innerText.includes('ams-02')")
    reopened.evaluate("location.hash = '#service=web'")
    reopened.wait_for("!document.body.dataset.mode && document.getElementById('details').innerText.includes('SERVICE')")
    reopened.wait_for("/Network\\s+weave/.test(document.getElementById('details').innerText)")
    reopened.wait_for("/Client address\\s+kept/.test(document.getElementById('details').innerText)")


def test_url_can_select_a_past_host_and_invalid_parameters_are_ignored(browser: Browser, url: str) -> None:
    day_ago = datetime.now(UTC) - timedelta(hours=25)
    page = show(browser, f"{url}#host=ann&at={day_ago:%Y-%m-%dT%H:%M:%SZ}")
    page.wait_for("document.getElementById('details').innerText.includes('ann')")
    assert "HOST" in details(page)
    navigate(page, "#container=gone&at=nonsense&list=nothing&sort=-x")
    page.wait_for("!document.body.dataset.mode")
    assert "OVERVIEW" in details(page)
    assert page.console == []


def test_list_sorting_and_filtering_are_linked_to_the_url(page: Browser) -> None:
    navigate(page, "#list=peers")
    sort = "document.querySelectorAll('#table thead button')[4].click()"
    page.evaluate(sort)
    numbers = [int(text) for text in column(page, 4)]
    assert numbers == sorted(numbers)
    page.evaluate(sort)
    assert [int(text) for text in column(page, 4)] == numbers[::-1]
    assert page.evaluate("document.querySelector('th[aria-sort]').getAttribute('aria-sort')") == "descending"
    assert page.evaluate("location.hash") == "#list=peers&sort=-containers"
    navigate(page, "#list=containers&sort=-host&find=project:shop+web")
    hosts, names = column(page, 2), column(page, 0)
    assert len(names) == 25
    assert all("web" in name for name in names)
    assert hosts[0] == "sin-20"


def test_no_list_overflows_horizontally(page: Browser) -> None:
    hidden = "['table', 'list-tabs'].map((id) => document.getElementById(id)).map((e) => e.scrollWidth - e.clientWidth)"
    for width in (390, 1366, 1440):
        page.device(width, 900)
        for name in page.evaluate("[...document.getElementById('list-tabs').children].map((tab) => tab.id.slice(5))"):
            assert navigate(page, f"#list={name}").evaluate(hidden) == [0, 0], (width, name)


def test_unreachable_host_count_links_to_the_filtered_list(page: Browser) -> None:
    assert "unreachable: 1\n" in details(page)
    page.evaluate("document.querySelector('#details a').click()")
    page.wait_for("document.querySelector('caption')?.innerText === 'Hosts: 1'")
    assert column(page, 2) == ["unreachable"]


def test_narrow_window_collapses_the_legend_and_does_not_scroll_horizontally(page: Browser) -> None:
    assert page.evaluate("document.getElementById('legend').open")
    page.device(390, 800)
    page.wait_for("!document.getElementById('legend').open")
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    page.device(1440, 900)
    page.wait_for("document.getElementById('legend').open")
    assert page.console == []


def test_links_show_their_round_trip_and_loss(page: Browser) -> None:
    navigate(page, "list=links&find=ms")
    page.wait_for("document.querySelector('#table').innerText.includes('23 ms')")
    assert [text for text in column(page, 4) if text] == ["0.4 ms", "23 ms", "8.1 ms"]
    assert [text for text in column(page, 5) if text] == ["0%", "1.2%"]
    page.evaluate("document.querySelector('#table tbody button').click()")
    page.wait_for("/Round trip\\s+0.4 ms\\s+Loss\\s+0%/.test(document.getElementById('details').innerText)")


def test_event_list_takes_only_the_room_that_it_needs_and_less_than_the_details(page: Browser) -> None:
    heights = "[...document.querySelector('aside').children].map((section) => section.offsetHeight)"
    details_height, events_height = page.evaluate(heights)
    assert events_height < 100 < details_height
    line = "Object.assign(document.createElement('li'), { textContent: 'event' })"
    page.evaluate(f"document.getElementById('events').append(...Array.from({{ length: 99 }}, () => {line}))")
    details_height, events_height = page.evaluate(heights)
    assert 200 < events_height < details_height


def test_small_share_of_the_range_is_not_shown_as_zero(page: Browser) -> None:
    shares = "import('/page/format.mjs').then(({ percent }) => [256 / 2 ** 20, 0.004, 0.5].map(percent))"
    assert page.evaluate(shares) == ["<0.1%", "0.4%", "50%"]


def test_locked_network_shows_who_admitted_each_host(page: Browser) -> None:
    assert "locked" in page.evaluate("document.getElementById('counts').innerText")
    navigate(page, "list=peers")
    assert column(page, 7)[:3] == ["password", "password", "ams-01"]


def test_choosing_a_network_lists_and_highlights_its_containers(page: Browser) -> None:
    navigate(page, "list=networks")
    assert (column(page, 0)[1], column(page, 1)[1]) == ("shop_default", "10.48.0.0/22")
    assert column(page, 3)[1].startswith("shop-web-1 shop-db-1")
    page.evaluate("document.querySelectorAll('#table tbody button')[1].click()")
    page.wait_for("/10.48.0.0.22\\s+75 containers/.test(document.getElementById('details').innerText)")
    assert page.evaluate("location.hash").startswith("#network=shop_default")
    labels = ElementTree.fromstring(navigate(page, "network=shop_default").evaluate(EXPORT_SCRIPT)).iter(f"{SVG}text")
    bright = {label.text for label in labels if float(label.get("opacity", 1)) == 1}
    assert {"shop_default", "web-1"} <= bright
    assert "coredns" not in bright


def test_project_shows_its_services_by_host_and_by_network(page: Browser) -> None:
    text = " ".join(details(navigate(page, "namespace=shop")).split())
    assert "Services by host ams-01 web ready" in text
    assert re.search(r"Services by network shop_default web \d+/25 ready db", text)


def test_failing_states_differ_from_healthy_ones_in_colour_and_by_a_sign(page: Browser) -> None:
    script = """Object.fromEntries([...document.querySelectorAll('#table .state')].map((cell) =>
        [cell.innerText, [getComputedStyle(cell).color, getComputedStyle(cell, '::before').content]]))"""
    looks = {}
    for name in ("containers", "projects", "links"):
        looks |= navigate(page, f"list={name}").evaluate(script)
    for failing in ("unreachable", "24/25 ready", "down", "stream"):
        assert not set(looks[failing]) & set(looks["ready"]), failing
    assert "sleeve" not in looks


def test_hosts_lead_with_their_address_and_last_contact(page: Browser) -> None:
    navigate(page, "list=peers&find=unreachable")
    assert column(page, 1) + column(page, 3) == ["198.18.0.18", "before 2026-12-23 04:26:40 UTC"]


@pytest.fixture
def shop() -> MappedShop:
    return MappedShop()


@pytest.fixture
def pictures(browser: Browser, url: str, shop: MappedShop) -> Iterator[list[Picture]]:
    """Show the healthy shop in the browser, and yield the list whose last map the page follows."""
    source = Playback(1, 1, pictures=[shop.picture()])
    try:
        with served(source) as address:
            await_text(show(browser, address), "health", "healthy")
            yield source.pictures
            assert browser.console == []
    finally:
        show(browser, url)


def red_texts(page: Browser) -> set[str | None]:
    """Return the labels of the map that have the colour of a failure."""
    red = page.evaluate("getComputedStyle(document.documentElement).getPropertyValue('--lost').trim()")
    labels = ElementTree.fromstring(page.evaluate(EXPORT_SCRIPT)).iter(f"{SVG}text")
    return {label.text for label in labels if label.get("fill") == red}


def test_crashed_container_stays_on_its_card_and_selected(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    assert {"10.0.0.5", "10.0.0.9"} <= set(texts_of(browser)), "the cards show where the hosts are reached"
    assert not red_texts(navigate(browser, "container=shop-db-1"))
    shop.crash_db()
    pictures.append(shop.picture())
    await_text(browser, "details", "Last run it has exited with status 3")
    await_text(browser, "events", "shop-db-1 on home has exited with status 3")
    assert {"shop-db-1", "✕ shop"} <= red_texts(browser)


def test_missing_service_is_on_its_card_and_the_badge_leads_to_the_cause(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.remove(shop.db)
    pictures.append(shop.picture())
    await_text(browser, "health", "shop is down")
    await_text(browser, "counts", "1 container")
    assert "shop-db" in red_texts(browser)
    browser.evaluate("document.querySelector('#health button.error').click()")
    await_text(browser, "details", "Cause it lacks db on home")
    await_text(browser, "details", "Advice on home, run weave compose-up home=db vps=web")
    assert column(navigate(browser, "list=containers"), 3) == ["missing", "ready"]


def test_cause_without_a_remedy_names_the_command_that_lists_the_containers(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    for container in (shop.db, shop.web):
        shop.remove(container)
    shop.stop(shop.run(shop.home, "blog-db-1", exit_code=0, stop_signal=SIGTERM))
    shop.run(shop.vps, "blog-web-1")
    pictures.append(shop.picture())
    await_text(browser, "health", "blog is down")
    await_text(navigate(browser, "namespace=blog"), "details", "Advice on home, see docker compose -p blog ps --all")


@pytest.mark.parametrize(
    "departure",
    [
        (MappedShop.reset_home, "left", "home has left the network with 'weave reset'"),
        (MappedShop.remove_home, "removed", "home was removed from the network"),
    ],
)
def test_departed_host_keeps_its_name_and_is_not_called_unreachable(
    browser: Browser, shop: MappedShop, pictures: list[Picture], departure: tuple[Callable[..., None], str, str]
) -> None:
    depart, state, sentence = departure
    shop.export_at_home()
    navigate(browser, "host=home")
    depart(shop)
    pictures.append(shop.picture())
    await_text(browser, "details", f"HOST home {state} {sentence}")
    await_text(browser, "events", sentence)
    await_text(show(browser, browser.evaluate("location.href")), "details", sentence)
    await_text(navigate(browser, "service=door"), "details", f"Hosts home {state} Targets")


def test_export_names_a_host_that_has_left_although_it_still_has_a_route(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.export_at_home()
    shop.reset_home()
    picture = shop.picture()
    pictures.append({**picture, "services": {"door": {**picture["services"]["door"], "lost_hosts": ()}}})
    await_text(browser, "events", "service door")
    await_text(navigate(browser, "service=door"), "details", "Hosts home left Targets")


def test_lost_host_marks_its_project_and_its_export(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.export_at_home()
    shop.disconnect()
    pictures.append(shop.picture())
    await_text(browser, "health", "shop is down")
    assert {"shop-db-1", "✕ door :8080"} <= red_texts(browser)
    command = navigate(browser, "service=door").wait_for("document.querySelector('#details .command')?.innerText")
    assert command == "weave service export door 8080/tcp --to web:80 --network shop_default --masquerade"


def test_stopped_project_is_named_by_the_badge_but_is_no_failure(
    browser: Browser, shop: MappedShop, pictures: list[Picture]
) -> None:
    shop.stop(shop.db)
    shop.stop(shop.web)
    pictures.append(shop.picture())
    await_text(browser, "counts", "0 containers")
    await_text(browser, "health", "shop is stopped")
    await_text(browser, "details", "Projects that are down stopped shop")
    assert not browser.evaluate("document.querySelector('#health .error, #health .good')")
    assert "shop (stopped)" in texts_of(browser)
    assert not red_texts(browser)
