"""Serves, opens and reads the web UI, for the tests that use a browser."""

import asyncio
import queue
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from xml.etree import ElementTree

import pytest

from adapters.agent.web_ui.routes import WebUiRoutes
from core.views.topology_map.snapshot import Picture
from tests.support import browser as browsers
from tests.support.browser import TIMEOUT_S, Browser
from tests.unit.adapters.agent.web_ui.sample_network import Sample, routes_for, serve

IN_BROWSER = [
    pytest.mark.system,
    pytest.mark.skipif(
        browsers.find() is None, reason="NOT TESTED: the page needs a browser; './setup.sh VENV test' installs chromium"
    ),
]
DESKTOP, PHONE = 1440, 390
SVG = "{http://www.w3.org/2000/svg}"
EXPORT_SCRIPT = """
(async () => {
  const made = URL.createObjectURL;
  let file;
  URL.createObjectURL = (blob) => { file = blob; return made.call(URL, blob); };
  document.getElementById("save").click();
  URL.createObjectURL = made;
  return await file.text();
})()
"""


@dataclass(frozen=True)
class Playback(Sample):
    """Serves the latest of the maps that a test appends."""

    pictures: list[Picture] = field(default_factory=list)

    def revision(self) -> object:
        return len(self.pictures)

    def picture(self) -> Picture:
        return self.pictures[-1]


@contextmanager
def served(source: Sample | WebUiRoutes, port: int = 0) -> Iterator[str]:
    """Serve the web UI from a thread, and yield its URL."""
    routes = routes_for(source) if isinstance(source, Sample) else source
    ports, has_ended = queue.Queue[int](), threading.Event()

    async def until_the_end(port: int) -> None:
        ports.put(port)
        await asyncio.to_thread(has_ended.wait)

    server = threading.Thread(target=asyncio.run, args=(serve(port, routes, until_the_end),))
    server.start()
    try:
        yield f"http://127.0.0.1:{ports.get(timeout=TIMEOUT_S)}/"
    finally:
        has_ended.set()
        server.join()


def show(browser: Browser, address: str) -> Browser:
    """Open a URL as if it were typed into a new window."""
    browser.open("about:blank")
    browser.open(address)
    browser.wait_for("document.querySelectorAll('#counts li').length > 1")
    return browser


def navigate(page: Browser, fragment: str) -> Browser:
    """Navigate to a URL fragment within the page."""
    page.evaluate(f"location.hash = {fragment!r}; document.getElementById('fit').click()")
    # The navigation takes effect before the second animation frame.
    page.evaluate("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))")
    return page


def texts_of(page: Browser) -> list[str]:
    """Return all text labels of the topology map, taken from its SVG export."""
    root = ElementTree.fromstring(page.evaluate(EXPORT_SCRIPT))
    assert {element.tag.removeprefix(SVG) for element in root.iter()} <= {"svg", "title", "rect", "path", "text"}
    return [element.text or "" for element in root.iter(f"{SVG}text")]


def details(page: Browser) -> str:
    return str(page.evaluate("document.getElementById('details').innerText"))


def column(page: Browser, number: int) -> list[str]:
    """Return the texts of a column of the list that is shown."""
    rows = f"[...document.querySelectorAll('#table tbody tr')].map((row) => row.children[{number}].innerText)"
    return list(page.evaluate(rows))


def text_of(page: Browser, element: str) -> str:
    return " ".join(page.evaluate(f"document.getElementById({element!r}).innerText").split())


def is_visible(page: Browser, expression: str) -> bool:
    """Return whether the top and the bottom of an element are on the screen, and nothing covers them."""
    script = """((element) => {
        const { left, top, bottom } = element.getBoundingClientRect();
        return [top + 2, bottom - 2].every((y) => element.contains(document.elementFromPoint(left + 4, y)));
    })"""
    return bool(page.evaluate(f"{script}({expression})"))


def await_text(page: Browser, element: str, text: str) -> None:
    page.wait_for(f"document.getElementById({element!r}).innerText.replace(/\\s+/g, ' ').includes({text!r})")
