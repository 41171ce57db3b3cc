"""Tests a real agent's web UI in a real browser: the view of two hosts, live updates, past states, and outages."""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab, command
from tests.support import browser as browsers
from tests.support.browser import Browser, BrowserError
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually
from tests.unit.adapters.agent.web_ui.pages import await_text, is_visible, navigate, text_of

pytestmark = [
    NEEDS_PRIVILEGES,
    pytest.mark.skipif(
        browsers.find() is None, reason="NOT TESTED: the page needs a browser; './setup.sh VENV test' installs chromium"
    ),
]
NAME = f"wnp{os.getpid()}"
URL = "http://127.0.0.1:6784/"
TEXT = lab_file(NAME, ("ann", "bob"), launch=consensus(2), attached=("ann.web", "bob.db"))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TEXT) as lab:
        yield lab


@pytest.fixture(scope="module")
def page(lab: Lab) -> Iterator[Browser]:
    """A browser on the host `ann`, with the web UI open and both hosts shown as connected."""
    with Browser(prefix=command(lab.namespace("ann"), ())) as browser:
        browser.device(1280, 760)
        browser.colours("light")
        browser.open(URL)
        # The page may be reloading, and so have no elements yet.
        browser.wait_for("document.getElementById('feed')?.textContent === 'live'")
        # The browser aborts requests when network interfaces appear, which logs errors.
        browser.console.clear()
        browser.wait_for("/2.hosts.*2.containers.*1.fastdp/.test(document.getElementById('counts').textContent)")
        yield browser


def rows(page: Browser, section: str) -> str:
    """Return the text of one of the tables."""
    page.evaluate("document.getElementById('lists-tab').click()")
    page.evaluate(f"document.getElementById('list-{section}').click()")
    return str(page.evaluate("document.getElementById('table').innerText"))


def details(page: Browser, text: str) -> str:
    """Wait until the details panel contains a text, and return the panel's content."""
    page.wait_for(f"document.getElementById('details').innerText.includes({text!r})")
    return str(page.evaluate("document.getElementById('details').innerText"))


def test_web_ui_lists_hosts_links_containers_and_ranges(page: Browser) -> None:
    page.wait_for("document.querySelectorAll('#ranges .piece').length === 2")
    assert "this host" in rows(page, "peers")
    assert "direct" in rows(page, "peers")
    assert "fastdp" in rows(page, "links")
    containers = rows(page, "containers")
    assert "web" in containers
    assert "10.32.0." in containers
    assert "50%" in rows(page, "ranges")


def test_web_ui_reloads_if_a_script_failed_to_load(page: Browser) -> None:
    page.block("*/lists.mjs")
    page.open(URL)
    assert page.evaluate("document.getElementById('feed').textContent") != "live"
    page.block()
    page.wait_for("document.getElementById('feed')?.textContent === 'live'")
    page.console.clear()


def test_web_ui_can_be_navigated_by_keyboard(page: Browser) -> None:
    page.evaluate("document.getElementById('graph-tab').click(); document.getElementById('canvas').focus()")
    page.press("ArrowRight")
    details(page, "this host")
    page.press("ArrowRight")
    page.press("ArrowLeft")
    page.press("ArrowDown")
    page.press("ArrowUp")
    page.press("Escape")
    page.press("Enter")
    page.press("Enter")
    panel = details(page, "CONTAINER")
    for expected in ("web", "MAC", "ethwe", "Netns", "attach", "ready"):
        assert expected in panel
    assert "web" in str(page.evaluate("document.getElementById('said').textContent")), "screen readers must announce it"
    page.press("Escape")
    details(page, "HOST")
    page.press("Escape")
    details(page, "OVERVIEW")


def test_web_ui_updates_live_and_shows_past_states(page: Browser, lab: Lab) -> None:
    page.evaluate("document.getElementById('graph-tab').click()")
    before_ms = int(time.time() * 1000)
    lab.add_container("bob", "cache")
    lab.attach("bob", "cache")
    page.wait_for("/3.containers/.test(document.getElementById('counts').textContent)")
    page.wait_for("document.getElementById('events').innerText.includes('cache on bob is attached')")
    # The time slider updates its range when the user grabs it.
    page.evaluate("document.getElementById('slider').dispatchEvent(new Event('pointerdown'))")
    page.wait_for(f"Number(document.getElementById('slider').max) > {before_ms}")
    page.evaluate(
        "document.getElementById('slider').value = String("
        f"{before_ms}); document.getElementById('slider').dispatchEvent(new Event('input'))"
    )
    page.wait_for("/2.containers/.test(document.getElementById('counts').textContent)")
    assert page.evaluate("document.body.dataset.mode") == "past"
    assert "UTC" in page.evaluate("document.getElementById('when').textContent")
    page.evaluate("document.getElementById('live').click()")
    page.wait_for("/3.containers/.test(document.getElementById('counts').textContent)")


def test_web_ui_lists_services_with_their_targets_and_health(page: Browser, lab: Lab) -> None:
    result = lab.run("bob", "weave", "service", "export", "shop", "8080", "--to", "10.32.0.200:80")
    assert result.returncode == 0, result.stderr
    page.wait_for("document.getElementById('events').innerText.includes('service shop: port 8080/tcp forwards to')")
    listed = rows(page, "services")
    for expected in ("shop", "export", "8080/tcp", "bob", "10.32.0.200:80", "no healthy endpoint"):
        assert expected in listed
    page.evaluate("document.querySelector('#table tbody button').click()")
    assert "exported" in details(page, "weave why shop")
    await_text(navigate(page, "host=bob"), "details", "Service address 10.")
    assert "exposed" not in (text_of(page, "events") + text_of(page, "details")).lower()
    assert lab.run("ann", "weave", "service", "rm", "shop").returncode == 0
    page.wait_for("document.getElementById('events').innerText.includes('service shop was removed')")


def test_web_ui_shows_the_traffic_rate_of_a_link(page: Browser, lab: Lab) -> None:
    page.evaluate("document.getElementById('search').value = ''")
    address = lab.run("bob.db", "ip", "-4", "-o", "addr", "show", "ethwe").stdout.split()[3].partition("/")[0]
    ping = lab.start("ann.web", "ping", "-i", "0.01", "-s", "1000", "-q", address)
    try:
        rows(page, "links")
        page.wait_for("/\\d kB.s/.test(document.getElementById('table').innerText)")
    finally:
        ping.terminate()
        ping.wait()


def signal_agent(page: Browser, number: signal.Signals) -> int:
    """Send a signal to the agent that serves the page, and return its PID once the page has marked itself as stale."""
    await_text(page, "feed", "live")
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "ann") / "run")
    assert pid is not None
    os.kill(pid, number)
    # The page's timers fire in order, so this holds however busy the machine is.
    page.evaluate("new Promise((done) => requestAnimationFrame(() => setTimeout(done, 5000)))")
    assert page.evaluate("document.body.hasAttribute('data-stale')")
    return pid


def assert_nothing_looks_current(page: Browser) -> None:
    await_text(page, "health", "status unknown")
    assert (text_of(page, "feed"), text_of(page, "live")) == ("stale", "Stale")
    assert page.evaluate("document.title").startswith("(stale)")
    assert not re.search(r"\bnow\b|B/s|round trip", page.evaluate("document.body.innerText"))
    parts = "[...document.querySelectorAll('body > :is(header, main, footer)')]"
    assert page.evaluate(f"{parts}.map((part) => getComputedStyle(part).filter)") == ["grayscale(1)"] * 3
    page.evaluate("scrollTo(0, document.body.scrollHeight)")
    assert is_visible(page, "document.getElementById('banner')")


def test_frozen_agent_makes_a_phones_page_stale_within_five_seconds_until_it_resumes(page: Browser, lab: Lab) -> None:
    page.device(390, 664, is_phone=True)
    await_text(navigate(page, "host=bob"), "details", "Last contact now")
    try:
        signal_agent(page, signal.SIGSTOP)
        assert_nothing_looks_current(page)
        assert page.evaluate("scrollY") > 0
    finally:
        os.kill(agent_process.running_pid(lab_kernel.directory(NAME, "ann") / "run"), signal.SIGCONT)
        page.device(1280, 760)
    await_text(page, "details", "Last contact now")
    await_text(page, "feed", "live")


def test_killed_agent_makes_the_page_stale_and_its_return_keeps_the_events(page: Browser, lab: Lab) -> None:
    lab.add_container("bob", "queue")
    lab.attach("bob", "queue")
    await_text(navigate(page, "host=bob"), "events", "queue on bob is attached")
    pid = signal_agent(page, signal.SIGKILL)
    assert_nothing_looks_current(page)
    # Grabbing the slider requests the history, which fails.
    page.evaluate("document.getElementById('slider').dispatchEvent(new Event('pointerdown'))")
    page.wait_for("document.getElementById('slider').disabled")
    eventually(lambda: not agent_process.is_alive(pid))
    lab.launch("ann")
    await_text(page, "details", "Last contact now")
    page.wait_for("document.getElementById('when').innerText === 'now' && !document.getElementById('slider').disabled")
    assert text_of(page, "banner") == ""
    await_text(page, "events", "events may be missing")
    assert "queue on bob is attached" in text_of(page, "events")
    assert all("ERR_" in line or "WebSocket" in line for line in page.console), page.console
    page.console.clear()
    navigate(page, "")


def test_http_api_rejects_a_foreign_host_header(page: Browser, lab: Lab) -> None:
    code = """if True:
        import http.client
        for path in ("/", "/picture", "/report", "/status"):
            for name in ("evil.example", "localhost:6784"):
                connection = http.client.HTTPConnection("127.0.0.1", 6784)
                connection.request("GET", path, headers={"Host": name})
                print(connection.getresponse().status, end=" ")
    """
    assert lab.run("ann", sys.executable, "-c", code).stdout.split() == ["403", "200"] * 4


def test_web_ui_fits_a_phone_has_a_dark_mode_and_enforces_its_csp(page: Browser, tmp_path: Path) -> None:
    page.evaluate("document.getElementById('graph-tab').click(); document.getElementById('canvas').focus()")
    page.press("ArrowRight")
    details(page, "this host")
    page.evaluate("document.activeElement.blur()")
    page.screenshot(tmp_path / "picture.png")
    page.colours("dark")
    page.device(390, 844, is_phone=True, ratio=2.0)
    page.wait_for("document.documentElement.scrollWidth <= 390")
    page.wait_for("getComputedStyle(document.body).backgroundColor === 'rgb(14, 20, 27)'")
    assert page.console == [], "expected no errors or CSP violations"
    with pytest.raises(BrowserError, match="requires 'TrustedScriptURL'"):
        page.evaluate("document.createElement('script').src = 'http://127.0.0.9/'")
    assert page.evaluate("fetch('http://127.0.0.9/').then(() => 'got', () => 'refused')") == "refused"
    assert "Content Security Policy" in " ".join(page.console), "the control: a violation must be logged"
