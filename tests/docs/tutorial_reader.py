"""Follows the first tutorial, or another page on its machines, as a reader does."""

import time
from dataclasses import replace
from pathlib import Path

from tests.docs.example_runner import DOCS, run_example
from tests.docs.examples import Example
from tests.docs.home_network import SERVER, HomeNetwork
from tests.support.timeouts import SLOW_TIMEOUT_S

PAGE = DOCS / "tutorial" / "home-and-server.md"
FAILED = "the-block-has-failed"
RETRY_INTERVAL_S = 1.0
"""Each attempt starts programs, which would slow down the hosts at a higher rate."""


def follow(example: Example, network: HomeNetwork, page: Path = PAGE) -> None:
    """Do what a reader does with a block."""
    if example.text.endswith("\nreboot\n"):
        network.reboot(*example.locations)
    elif "TOKEN" in example.text:
        words = network.shells[SERVER].run("weave token 2>/dev/null").split()
        token = words[words.index("--join") + 1]
        run_example(replace(example, text=example.text.replace("TOKEN", token)), network.shells, page)
    elif example.expected_output is None or example.runs_once or example.fails:
        run_example(example, network.shells, page)
    else:
        _repeat_until_it_matches(example, network, page)


def _repeat_until_it_matches(example: Example, network: HomeNetwork, page: Path) -> None:
    """The blocks with output only look at the network, which a reader gives time to converge."""
    for location, text in example.setup:
        network.shells[location].run(text)
    shell, deadline = network.shells[example.locations[-1]], time.monotonic() + SLOW_TIMEOUT_S
    text = f"({example.text}) || echo {FAILED}"
    while True:
        output = shell.run_on_terminal(text) if example.on_terminal else shell.run(text)
        if example.matches(output) and not output.endswith(FAILED):
            return
        assert time.monotonic() < deadline, f"{page.name}, line {example.line}:\n{example.text}\nprints\n{output}"
        time.sleep(RETRY_INTERVAL_S)
