"""Tests in a real browser how the web UI shows routes, at the widths of a desktop and of a phone."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from xml.etree import ElementTree

import pytest

from core.facts.index import FactIndex
from core.facts.keys import home_key
from core.facts.types import HomeRecord, gone
from core.health.link_quality import LinkQuality
from core.types import PeerName
from core.views.status import Status
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.relayed_pairs import routes_of
from core.views.topology_map.snapshot import Picture, Section
from tests.support.browser import Browser
from tests.unit.adapters.agent.web_ui.pages import (
    DESKTOP,
    EXPORT_SCRIPT,
    IN_BROWSER,
    PHONE,
    SVG,
    await_text,
    column,
    details,
    navigate,
    served,
    show,
    texts_of,
)
from tests.unit.adapters.agent.web_ui.sample_network import Sample
from tests.unit.core.views.linked_hosts import LinkedHosts, star

pytestmark = IN_BROWSER
LOSSY = LinkQuality(20_000, 0.19, is_loss_lasting=True)


@dataclass(frozen=True)
class Agent(Sample):
    """Serves the latest of the states that a test appends."""

    states: list[tuple[Status, FactIndex]] = field(default_factory=list)

    def revision(self) -> object:
        return len(self.states)

    def picture(self) -> Picture:
        return draw(*self.states[-1])

    async def routes(self, host: PeerName) -> Section:
        return routes_of(*self.states[-1], host)

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        return {}


@pytest.fixture(params=[DESKTOP, PHONE])
def page(tab: Browser, request: pytest.FixtureRequest) -> Browser:
    tab.device(request.param, 844, is_phone=request.param == PHONE)
    return tab


@contextmanager
def showing(page: Browser, state: tuple[Status, FactIndex]) -> Iterator[list[tuple[Status, FactIndex]]]:
    """Show a state, and yield the list whose last state the page follows."""
    agent = Agent(1, 1, states=[state])
    with served(agent) as url:
        navigate(show(page, url), "")
        yield agent.states
        assert page.console == []
        assert page.evaluate("document.documentElement.scrollWidth <= document.documentElement.clientWidth")
        page.open("about:blank")


def homes(count: int) -> LinkedHosts:
    network = star(count)
    network.put_behind_nat(*list(network.peers)[1:])
    return network


def click_label(page: Browser, text: str) -> None:
    """Click on a label of the map."""
    labels = ElementTree.fromstring(page.evaluate(EXPORT_SCRIPT)).iter(f"{SVG}text")
    label = next(label for label in labels if label.text == text)
    left, top = page.evaluate("(({ x, y }) => [x, y])(document.getElementById('canvas').getBoundingClientRect())")
    # A label is anchored at its left edge, and its line passes through its middle.
    page.click(left + float(label.attrib["x"]) + 3 * len(text), top + float(label.attrib["y"]))


def test_relay_shows_its_pair_without_a_click_and_the_card_has_the_advice(page: Browser) -> None:
    with showing(page, homes(2).seen_from("vps")):
        await_text(page, "counts", "2 pairs connected directly 1 pair relayed")
        assert {"via vps", "home1 – home2 via vps"} <= set(texts_of(page))
        click_label(page, "via vps")
        await_text(page, "details", "From home1 home1 → vps → home2 From home2 home2 → vps → home1")
        await_text(page, "details", "home1 is behind a NAT at 198.18.0.2")
        commands = page.evaluate("[...document.querySelectorAll('#details .command')].map((code) => code.innerText)")
        assert {"weave connect 198.18.0.2:6783", "weave set --hole-punching"} <= set(commands)
        address = page.evaluate("location.href")
        assert address.endswith("#pair=home1&to=home2")
        await_text(show(page, address), "details", "home1 → vps → home2")


def test_selected_pair_becomes_a_punched_link_and_both_options_are_shown(page: Browser) -> None:
    network = homes(3)
    with showing(page, network.seen_from("vps")) as states:
        await_text(navigate(page, "pair=home1&to=home2"), "details", "RELAYED PAIR")
        network.launch("vps", is_backup_relay=True)
        for home in ("home1", "home2"):
            network.launch(home, punches_holes=True)
        network.link("home1", "home2", is_punched=True)
        states.append(network.seen_from("vps"))
        await_text(page, "details", "both hosts have dialled each other through their NATs")
        await_text(page, "counts", "4 pairs connected directly 2 pairs relayed")
        assert "punched" in texts_of(navigate(page, ""))
        navigate(page, "host=home1")
        await_text(page, "details", "Options hole punching")
        routes = "home3 home1 → vps (backup relay) → home3 home2 direct, by hole punching vps direct"
        await_text(page, "details", f"Routes: 2 direct, 1 relayed {routes}")
        kinds = column(navigate(page, "list=peers"), 6)
        assert kinds == [*["permanent, hole punching"] * 2, "permanent", "permanent, backup relay"]
        assert column(navigate(page, "list=relayed"), 1) == ["vps", "vps"]


def test_lossy_link_is_marked_with_a_sign_and_a_word(page: Browser) -> None:
    network = homes(2)
    status, facts = network.seen_from("vps")
    with showing(page, (status, facts)) as states:
        assert "▲ lossy" not in texts_of(page)
        states.append((replace(status, link_quality={network.peers["home2"]: LOSSY}), facts))
        await_text(page, "health", "keeps losing packets")
        assert texts_of(page).count("▲ lossy") == 1
        await_text(navigate(page, "host=home1"), "details", "home2 lossy home1 → vps → home2 vps direct")
        await_text(navigate(page, "link=vps&to=home2"), "details", "the link to home2 keeps losing packets")
        assert column(navigate(page, "list=links"), 2) == ["established", "established, keeps losing packets"]


def test_all_pairs_of_32_hosts_are_named_without_a_click(page: Browser) -> None:
    with showing(page, homes(31).seen_from("home1")):
        await_text(page, "details", "465 pairs relayed via vps")
        assert page.evaluate("document.querySelectorAll('#details [data-key^=relayed]').length") == 465
        assert "home30 – home31" in details(page)


def test_large_network_fetches_the_routes_of_the_selected_host_and_follows_changes(page: Browser) -> None:
    names = [f"h{number}" for number in range(40)]
    network = LinkedHosts(names, (f"h{number} h{number // 2}" for number in range(1, 40)))
    with showing(page, network.seen_from("h0")) as states:
        await_text(page, "counts", "39 pairs connected directly 741 pairs relayed")
        await_text(navigate(page, "host=h5"), "details", "h5 → h2 → h1 → h3 → h6")
        await_text(page, "details", "Route to it h0 → h1 → h2 → h5")
        network.link("h2", "h3")
        states.append(network.seen_from("h0"))
        await_text(page, "details", "h5 → h2 → h3 → h6")
        await_text(navigate(page, "list=relayed"), "table", "select a host to see its routes")


def test_host_that_leaves_disappears_with_its_pairs(page: Browser) -> None:
    network = homes(2)
    with showing(page, network.seen_from("vps")) as states:
        await_text(navigate(page, "pair=home1&to=home2"), "details", "RELAYED PAIR")
        network.publish("home2", gone(home_key(), HomeRecord))
        network.drop_link("vps", "home2")
        states.append(network.seen_from("vps"))
        await_text(page, "counts", "2 hosts 0 containers 1 pair connected directly 1 sleeve")
        await_text(page, "events", "home2 has left")
        assert not [text for text in texts_of(page) if "home2" in text]
