"""`python -m tests.docs.draw_web_ui` saves README's screenshot, which shows the network of the first tutorial.

Run it as root, after `./setup.sh .venv test`, whenever the version or the web UI's appearance has changed.
"""

import tempfile
import time
from pathlib import Path

from core.version import VERSION
from tests.docs.examples import examples
from tests.docs.home_network import SERVER, home_network
from tests.docs.tutorial_reader import PAGE, follow
from tests.support.browser import Browser

SETTLE_S = 12.0
"""Long enough for the hosts at home to connect over their LAN, and for the map to settle."""
EXPECTED = ("healthy", "3 hosts", "3 containers", f"Version {VERSION}")
"""What the page must show, so that the screenshot agrees with its caption and with this checkout."""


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
            time.sleep(SETTLE_S)
            shows = f"{list(EXPECTED)}.every((text) => document.body.innerText.replace(/\\s+/g, ' ').includes(text))"
            browser.wait_for(f"document.getElementById('feed').textContent === 'live' && {shows}")
            browser.screenshot(PAGE.with_name("web-ui.png"))


if __name__ == "__main__":
    main()
