"""Runs the first tutorial with a NAT, and with real Docker, Compose, Traefik and an ACME server."""

import shutil
from pathlib import Path

import pytest

from tests.docs.example_runner import pytestmark as pytestmark
from tests.docs.examples import examples
from tests.docs.home_network import ADDRESSES, DOMAIN, SERVER, HomeNetwork, home_network
from tests.docs.tutorial_reader import PAGE, follow


@pytest.mark.nightly("a long tutorial; README's path runs in CI")
@pytest.mark.skipif(shutil.which("pebble") is None, reason="pebble is not installed: the tutorial is not tested")
def test_tutorial_serves_https_from_behind_a_nat_through_a_move_an_update_and_a_reboot(tmp_path: Path) -> None:
    with home_network(tmp_path) as network:
        assert not network.hosts[SERVER].succeeds("ping", "-c1", "-W1", ADDRESSES["home1"]), "the NAT is closed"
        servers, databases = [], set()
        for example in examples(PAGE.read_text("utf-8"), SERVER):
            follow(example, network)
            if "curl" in example.text:
                servers.append(network.shells[SERVER].run(f"curl -s -m 10 --retry 5 --fail https://{DOMAIN}/"))
                databases.update(network.hosts[SERVER]("weave", "dns-lookup", "--project=shop", "--wait", "db").split())
                _check_that_traefiks_network_cannot_reach_the_database(network)
        assert servers == ["home2", "home1"]
        assert len(databases) == 1, "there is one database, and it keeps its address"
        for shell in network.shells.values():
            assert shell.run("docker ps -aq; docker network ls -qf name=shop; ip -br link | grep weave || :") == ""


def _check_that_traefiks_network_cannot_reach_the_database(network: HomeNetwork) -> None:
    server = network.hosts[SERVER]
    database = server("weave", "dns-lookup", "--project", "shop", "--wait", "db")
    ping = server.try_run("docker", "run", "--rm", "--net=shop_default", "redis", "ping", "-c1", "-W1", database)
    assert "100% packet loss" in ping.stdout, ping
