"""The browser of the web UI's tests. Each file starts one, because that is slow."""

from collections.abc import Iterator

import pytest

from tests.support.browser import Browser
from tests.unit.adapters.agent.web_ui.pages import DESKTOP


@pytest.fixture(scope="module")
def chromium() -> Iterator[Browser]:
    with Browser() as opened:
        opened.reduce_motion()
        yield opened


@pytest.fixture
def tab(chromium: Browser) -> Iterator[Browser]:
    """An empty tab at the size of a desktop, in which no script may throw an exception."""
    chromium.device(DESKTOP, 900)
    yield chromium
    exceptions = [line for line in chromium.console if line.startswith("exception")]
    chromium.open("about:blank")
    assert exceptions == []
