"""`python -m tests.docs.draw_web_ui` saves README's screenshot, which shows the network of the first tutorial."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from tests.docs.examples import examples
from tests.docs.home_network import SERVER, home_network
from tests.docs.tutorial_reader import PAGE, follow
from tests.support.browser import Browser

SETTLE_S = 12.0
"""Long enough for the hosts at home to connect over their LAN, and for the map to settle."""


def main() -> None:
    """Follow the tutorial until it looks at the network, and open the server's web UI."""
    with tempfile.TemporaryDirectory() as directory, home_network(Path(directory)) as network:
        for example in examples(PAGE.read_text("utf-8"), SERVER):
            follow(example, network)
            if "weave ls" in example.text:
                break
        with Browser(prefix=("nsenter", f"--target={network.hosts[SERVER].pid}", "--net")) as browser:
            browser.device(1280, 640)
            browser.colours("light")
            browser.open("http://127.0.0.1:6784/")
            browser.wait_for("document.getElementById('feed').textContent === 'live'")
            time.sleep(SETTLE_S)
            browser.screenshot(PAGE.with_name("web-ui.png"))


if __name__ == "__main__":
    main()
