"""Runs the first tutorial with a NAT, and with real Docker, Compose, Traefik and an ACME server."""

from __future__ import annotations

import shutil
import time
from dataclasses import replace
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS, run_example
from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.examples import Example, examples, output_matches
from tests.docs.home_network import ADDRESSES, DOMAIN, SERVER, HomeNetwork, home_network
from tests.support.timeouts import SLOW_TIMEOUT_S

PAGE = DOCS / "tutorial" / "home-and-server.md"
RETRY_INTERVAL_S = 1.0
"""Each attempt starts programs, which would slow down the hosts at a higher rate."""


@pytest.mark.skipif(shutil.which("pebble") is None, reason="pebble is not installed: the tutorial is not tested")
def test_tutorial_serves_https_from_behind_a_nat_through_a_move_and_a_reboot(tmp_path: Path) -> None:
    with home_network(tmp_path) as network:
        assert not network.hosts[SERVER].succeeds("ping", "-c1", "-W1", ADDRESSES["home1"]), "the NAT is closed"
        servers = []
        for example in examples(PAGE.read_text("utf-8"), SERVER):
            follow(example, network)
            if "curl" in example.text:
                servers.append(network.shells[SERVER].run(f"curl -s -m 10 --retry 5 --fail https://{DOMAIN}/"))
                _check_that_traefiks_network_cannot_reach_the_database(network)
        assert servers == ["home2", "home1"]
        for shell in network.shells.values():
            assert shell.run("docker ps -aq; docker network ls -qf name=shop; ip -br link | grep weave || :") == ""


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


def _check_that_traefiks_network_cannot_reach_the_database(network: HomeNetwork) -> None:
    server = network.hosts[SERVER]
    database = server("weave", "dns-lookup", "--project", "shop", "--wait", "db")
    ping = server.try_run("docker", "run", "--rm", "--net=shop_default", "redis", "ping", "-c1", "-W1", database)
    assert "100% packet loss" in ping.stdout, ping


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
