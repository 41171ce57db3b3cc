"""Follows the first tutorial as a reader does."""

from __future__ import annotations

import time
from dataclasses import replace

from tests.docs.example_runner import DOCS, run_example
from tests.docs.examples import Example, output_matches
from tests.docs.home_network import SERVER, HomeNetwork
from tests.support.timeouts import SLOW_TIMEOUT_S

PAGE = DOCS / "tutorial" / "home-and-server.md"
RETRY_INTERVAL_S = 1.0
"""Each attempt starts programs, which would slow down the hosts at a higher rate."""


def follow(example: Example, network: HomeNetwork) -> None:
    """Do what a reader does with a block."""
    if example.text.endswith("\nreboot\n"):
        network.reboot(*example.locations)
    elif "TOKEN" in example.text:
        words = network.shells[SERVER].run("weave token 2>/dev/null").split()
        token = words[words.index("--join") + 1]
        run_example(replace(example, text=example.text.replace("TOKEN", token)), network.shells, PAGE)
    elif example.expected_output is None:
        run_example(example, network.shells, PAGE)
    else:
        _repeat_until_it_matches(example, example.expected_output, network)


def _repeat_until_it_matches(example: Example, expected: str, network: HomeNetwork) -> None:
    """The blocks with output only look at the network, which a reader gives time to converge."""
    shell, deadline = network.shells[example.locations[-1]], time.monotonic() + SLOW_TIMEOUT_S
    text = f"({example.text}) || echo failed"
    while True:
        output = shell.run_on_terminal(text) if example.on_terminal else shell.run(text)
        if output_matches(output, expected, example.varying):
            return
        assert time.monotonic() < deadline, f"{PAGE.name}, line {example.line}:\n{example.text}\nprints\n{output}"
        time.sleep(RETRY_INTERVAL_S)
