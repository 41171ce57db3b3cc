"""Tests in a real browser that the policy panel and the list of policies show the connections that are open."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from ipaddress import ip_address
from urllib.parse import quote

import pytest

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested
from core.kernel.plan import EXPOSED
from core.views import policy_access
from core.views.snapshot import Snapshot
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.snapshot import Picture
from tests.support import browser as browsers
from tests.support.browser import Browser
from tests.unit.adapters.agent.web_ui.pages import await_text, column, navigate, served, show
from tests.unit.adapters.agent.web_ui.sample_network import Sample
from tests.unit.core.policy.policy_host import policy
from tests.unit.core.views.policy_cases import CASES, DB_ADMITS_WEB
from tests.unit.core.views.policy_report.shop import Shop, block, protecting, service

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(
        browsers.find() is None, reason="NOT TESTED: the page needs a browser; './setup.sh VENV test' installs chromium"
    ),
]
DESKTOP, PHONE = 1440, 390
TITLES = {"ingress": "Ingress from", "egress": "Egress to"}
TEXTS = {
    "a cluster policy": "any external IPv4 address on all ports",
    "an overruled policy": "none",
    "an ipBlock": "external 192.0.2.0/24 on all ports",
    "the client's egress policy": "none",
    "egress to an address": "external 192.0.2.7/32 on all ports",
    "one port": "shop-web-1 any external IPv4 address on 81/tcp",
}
ROWS_SCRIPT = """
Object.fromEntries([...document.querySelectorAll("#details dt")].map((title) =>
  [title.textContent, title.nextElementSibling.innerText.replace(/\\s+/g, " ").trim()]))
"""
BADGE_SCRIPT = '((it) => `${it.className}: ${it.textContent}`)(document.querySelector("#details .badge"))'


@dataclass(frozen=True)
class Agent(Sample):
    """Serves the latest of the snapshots that a test appends."""

    snapshots: list[Snapshot] = field(default_factory=list)

    def revision(self) -> object:
        return len(self.snapshots)

    def picture(self) -> Picture:
        snapshot = self.snapshots[-1]
        return draw(snapshot.status, snapshot.facts, access=policy_access.policy_access(snapshot))

    async def rates(self, now_ms: int) -> Mapping[str, tuple[int, int]]:
        return {}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser() as opened:
        opened.reduce_motion()
        yield opened


@contextmanager
def showing(page: Browser, shop: Shop, title: str, width: int = DESKTOP) -> Iterator[Agent]:
    """Show the panel of a policy."""
    page.device(width, 844, is_phone=width == PHONE)
    agent = Agent(1, 1, snapshots=[shop.snapshot()])
    with served(agent) as url:
        navigate(show(page, url), f"policy={quote(title, safe='')}")
        await_text(page, "details", "Ingress from")
        yield agent
        assert page.console == []
        assert page.evaluate("document.documentElement.scrollWidth <= document.documentElement.clientWidth")
        page.open("about:blank")


@pytest.mark.parametrize("name", CASES)
def test_the_panel_and_the_list_show_the_effect_of_all_policies(browser: Browser, name: str) -> None:
    case, shop = CASES[name], Shop()
    shop.apply(*case.documents)
    with showing(browser, shop, case.policy):
        assert browser.evaluate(ROWS_SCRIPT)[TITLES[case.direction]] == TEXTS[name]
        navigate(browser, "list=policies")
        cells = dict(zip(column(browser, 0), column(browser, 3 if case.direction == "ingress" else 4), strict=True))
        assert cells[case.policy].replace(",", "") == TEXTS[name]


def test_the_open_panel_follows_a_policy_at_the_other_end(browser: Browser) -> None:
    shop = Shop()
    shop.apply(DB_ADMITS_WEB)
    with showing(browser, shop, "shop/db") as agent:
        rows = browser.evaluate(ROWS_SCRIPT)
        assert [rows[it] for it in TITLES.values()] == ["shop-web-1 on all ports", "not restricted by this policy"]
        shop.apply(protecting("web", policyTypes=["Egress"]))
        agent.snapshots.append(shop.snapshot())
        await_text(browser, "details", "Ingress from none")


@pytest.mark.parametrize(("is_alone", "peers"), [(True, "host vps"), (False, "shop-web-1 host vps")])
def test_an_exposed_host_that_can_connect_is_listed(browser: Browser, is_alone: bool, peers: str) -> None:
    shop = Shop()
    address = ip_address(shop.web.addresses["shop_default"]) + 7
    shop.vps.send_request(lambda request: AttachRequested(request, *EXPOSED, HOST_NETNS, (f"{address}/24",), False))
    shop.apply(protecting("db", {"from": [block(f"{address}/32"), *([] if is_alone else [service("web")])]}))
    with showing(browser, shop, "shop/db"):
        assert browser.evaluate(ROWS_SCRIPT)["Ingress from"] == f"{peers} on all ports"
        navigate(browser, "list=policies")
        assert column(browser, 3)[0].replace(",", "") == f"{peers} on all ports"


@pytest.mark.parametrize(("name", "badge"), [("db", "good: enforced"), ("missing", "warn: selects no container")])
def test_only_a_policy_that_selects_a_container_is_called_enforced(browser: Browser, name: str, badge: str) -> None:
    shop = Shop()
    shop.apply(protecting(name))
    with showing(browser, shop, f"shop/{name}"):
        assert browser.evaluate(BADGE_SCRIPT) == f"badge {badge}"


def test_long_entries_fit_on_a_phone(browser: Browser) -> None:
    shop = Shop()
    for number in range(2, policy_access.NAMES_MAX + 3):
        shop.service(shop.vps, "web", number=number)
    everyone = policy("all", {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}, "shop")
    shop.apply(everyone, protecting("db", {"from": [block("192.0.0.0/8", "192.0.0.0/24")], "ports": [{"port": 80}]}))
    with showing(browser, shop, "shop/all", PHONE):
        assert browser.evaluate(ROWS_SCRIPT)["Ingress from"] == (
            "all containers on a shared network on all ports "
            "external 192.0.1.0-192.255.255.255 on 80/tcp, only for shop-db-1"
        )


def test_lists_that_were_not_computed_are_not_called_open(browser: Browser, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_access, "STEPS_MAX", 0)
    shop = Shop()
    shop.apply(DB_ADMITS_WEB)
    with showing(browser, shop, "shop/db"):
        rows = browser.evaluate(ROWS_SCRIPT)
        assert [rows[title] for title in ("Selects", *TITLES.values())] == ["too many to list"] * 3
        assert browser.evaluate(BADGE_SCRIPT) == "badge neutral: applied"
