"""Runs the recipe that replaces the server, with real agents and a NAT, and then removes a home's target."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import Example, examples
from tests.docs.home_network import ADDRESSES, SERVER, HomeNetwork, network_without_docker
from tests.docs.machines import Shell
from tests.docs.tutorial_reader import follow
from tests.support.namespace_machine import eventually

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
PAGE, SECTION = DOCS / "how-to" / "hosts.md", "Replace the server"
NEW_SERVER, HOMES = "vps2", ("home1", "home2")
ALL_ADDRESSES = {**ADDRESSES, NEW_SERVER: "203.0.113.6"}
NOWHERE = "203.0.113.7"
WEB_SERVER = """
ip netns add web; weave attach web
weave dns-add web -h web.weave.local
mkdir /run/www; echo at home >/run/www/index.html
ip netns exec web busybox httpd -p 80 -h /run/www >/dev/null 2>&1
"""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[HomeNetwork]:
    """The tutorial's hosts, without Docker but with an export, and a further server that has no agent yet."""
    with network_without_docker(tmp_path, ALL_ADDRESSES) as network:
        network.shells[SERVER].run("weave launch --secure")
        join = network.shells[SERVER].run("weave token 2>/dev/null")
        for name in HOMES:
            network.shells[name].run(join)
            network.shells[name].run("weave expose")
        network.shells["home1"].run(WEB_SERVER)
        network.shells[SERVER].run("weave service export site 8080 --to web:80")
        yield network


def _reaches(shell: Shell, address: str) -> bool:
    return shell.run(f"ping -c1 -W1 {address} >/dev/null && echo yes || echo no") == "yes"


def _recipe() -> list[Example]:
    return [example for example in examples(PAGE.read_text("utf-8"), SERVER) if example.section == SECTION]


def _check_new_server(shells: dict[str, Shell]) -> None:
    """Check that it serves the export, that all hosts reach it, and that none has a warning."""
    fetch = f"curl -s -m 2 --noproxy '*' http://{ALL_ADDRESSES[NEW_SERVER]}:8080/ || :"
    eventually(lambda: shells["home2"].run(fetch) == "at home", "the export on the new server")
    server = shells[NEW_SERVER].run("weave expose")
    for name in (*HOMES, NEW_SERVER):
        eventually(lambda name=name: _reaches(shells[name], server), f"traffic from {name}")
        eventually(lambda name=name: "Warning" not in shells[name].run("weave status"), f"no warning on {name}")


def _check_restart(shells: dict[str, Shell]) -> None:
    """Restart all agents, and check that the homes connect to the new server again."""
    for name in (*HOMES, NEW_SERVER):
        shells[name].run("weave stop")
    for name in (*HOMES, NEW_SERVER):
        shells[name].run("weave launch --resume")
    connected = "weave status connections | grep -c 'established.*(home.)' || :"
    eventually(lambda: shells[NEW_SERVER].run(connected) == str(len(HOMES)), "the homes after a restart")


def test_a_locked_network_admits_the_new_server_and_revokes_the_old_one(network: HomeNetwork) -> None:
    home = network.shells["home1"]
    eventually(lambda: "(home2)" in home.run("weave status peers"), "all members on home1")
    home.run("weave lock")
    words = home.run("weave invite 2>/dev/null").split()
    invitation = words[words.index("--join") + 1]
    for example in _recipe():
        follow(replace(example, text=example.text.replace("TOKEN", invitation)), network, PAGE)
        if "weave reset" in example.text:
            assert "Revoked the key" in home.run(f"weave revoke {SERVER}")
    _check_new_server(network.shells)
    _check_restart(network.shells)


def test_homes_move_to_the_new_server_and_find_it_again_without_its_target(network: HomeNetwork) -> None:
    shells = network.shells
    for example in _recipe():
        follow(example, network, PAGE)
    _check_new_server(shells)
    _check_restart(shells)

    # The only target of the relaunched host leads nowhere, and the other host at home is down.
    shells["home2"].run("weave stop")
    shells["home1"].run(f"weave stop; weave launch {NOWHERE}")
    connected = f"weave status connections | grep -c 'established.*({NEW_SERVER})' || :"
    eventually(lambda: shells["home1"].run(connected) == "1", "a connection to the remembered address")
    assert shells["home1"].run("weave status targets") == NOWHERE
