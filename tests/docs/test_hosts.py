"""Follows the recipes of `hosts.md` with real agents. `test_replace_server.py` has the one that needs a NAT.

Each test ends with a restart of all agents, because a split shows only when the connections have closed.
"""

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs.example_runner import DOCS, run_example
from tests.docs.example_runner import pytestmark as requirements
from tests.docs.examples import examples
from tests.docs.home_network import network_without_docker
from tests.docs.machines import HOSTS, Shell
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_contains

pytestmark = [pytest.mark.nightly("a long guide"), *requirements]
PAGE = DOCS / "how-to" / "hosts.md"
APART_S = 20.0
"""How long separated groups are watched. A restarted agent dials the addresses that it remembers well within this."""

Shells = dict[str, Shell]


@pytest.fixture
def shells(tmp_path: Path) -> Iterator[Shells]:
    """A shell on each of three hosts that share a LAN, and have no agent yet."""
    addresses = {host: f"192.168.1.{number}" for number, host in enumerate(HOSTS, start=11)}
    with network_without_docker(tmp_path, addresses) as network:
        yield network.shells


def _launch(shells: Shells, first: str, *others: str) -> None:
    """Launch a network in which all hosts have the first one as their only target, and share its addresses."""
    shells[first].run("weave launch; weave expose")
    for host in others:
        shells[host].run(f"weave launch {first}; weave expose")
    _wait_for(shells, {first, *others})


def _neighbours(shell: Shell) -> set[str]:
    return set(re.findall(r"established .*?\((\w+)\)", shell.run("weave status connections")))


def _are_connected(shells: Shells, *groups: set[str]) -> bool:
    """Return whether each host is connected to all others of its group, and to nobody else."""
    return all(_neighbours(shells[host]) == group - {host} for group in groups for host in group)


def _wait_for(shells: Shells, *groups: set[str]) -> None:
    eventually(lambda: _are_connected(shells, *groups), f"the groups {groups}", timeout_s=SLOW_TIMEOUT_S)


def _check_restart(shells: Shells, *groups: set[str]) -> None:
    """Restart the agents of all groups, and check that they form the same groups again."""
    hosts = sorted(set.union(*groups))
    for host in hosts:
        shells[host].run("weave stop")
    for host in hosts:
        shells[host].run("weave launch --resume")
    _wait_for(shells, *groups)
    if len(groups) > 1:
        time.sleep(APART_S)
        assert _are_connected(shells, *groups)


def _follow(shells: Shells, section: str) -> None:
    (example,) = (example for example in examples(PAGE.read_text("utf-8"), "host1") if example.section == section)
    run_example(example, shells, PAGE)


def test_add_or_remove_peers(shells: Shells) -> None:
    _launch(shells, "host3", "host1", "host2")
    shells["host2"].run("weave connect host1")
    _follow(shells, "Add or remove peers")
    assert shells["host1"].run("weave status targets") == ""
    _check_restart(shells, set(HOSTS))


def test_separate_two_groups_and_undo_it(shells: Shells) -> None:
    _launch(shells, *HOSTS)
    output = shells["host3"].run("weave forget host1")
    # The groups are ordered by their random peer names.
    shown = PAGE.read_text("utf-8").replace("host1, host2", "host1, host2\n  host2, host1")
    assert all(f"\n{line}\n" in shown for line in output.splitlines()), output
    undo = re.search(r"weave connect [\w.:]+", output)
    assert undo is not None
    eventually_contains(lambda: shells["host2"].run("weave doctor || :"), "has separated this host from host3")
    _check_restart(shells, {"host1", "host2"}, {"host3"})

    shells["host3"].run(undo[0])
    _wait_for(shells, set(HOSTS))
    _check_restart(shells, set(HOSTS))


def test_move_a_host_to_another_network(shells: Shells) -> None:
    _launch(shells, "host1", "host2")
    _launch(shells, "host3")
    shells["host2"].run("weave reset; weave launch host3; weave expose")
    _wait_for(shells, {"host1"}, {"host2", "host3"})
    _check_restart(shells, {"host1"}, {"host2", "host3"})


def test_rename_a_host(shells: Shells) -> None:
    _launch(shells, *HOSTS)
    shells["renamed"] = shells.pop("host1")
    shells["renamed"].run("weave set --nickname renamed")
    _check_restart(shells, {"renamed", "host2", "host3"})


def test_change_the_ip_range(shells: Shells) -> None:
    _launch(shells, *HOSTS)
    for shell in shells.values():
        shell.run("weave set --ipalloc-range 10.128.0.0/12")
    addresses = [shell.run("weave expose") for shell in shells.values()]
    assert all(re.fullmatch(r"10\.1(2[89]|3\d|4[0-3])\.\d+\.\d+", address) for address in addresses), addresses
    _check_restart(shells, set(HOSTS))
    for address in addresses:
        shells["host1"].run(f"until ping -c1 -W1 {address}; do :; done")


def test_remove_a_running_host(shells: Shells) -> None:
    _launch(shells, "host2", "host1", "host3")
    _follow(shells, "Remove a running host")
    for host in ("host1", "host3"):
        shells[host].run("weave forget host2")
    _check_restart(shells, {"host1", "host3"})


def test_remove_a_dead_host(shells: Shells) -> None:
    _launch(shells, "host3", "host1", "host2")
    shells["host3"].run("weave stop")
    shells["host1"].run("until weave rmpeer host3; do sleep 5; done")
    _check_restart(shells, {"host1", "host2"})
