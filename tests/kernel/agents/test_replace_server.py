"""Tests the manual's steps for replacing the server of a locked network whose other hosts accept no connections."""

import os
from functools import partial

import pytest

from adapters.tools.lab.hosts import Lab, peer_name
from tests.support import waiting
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S

pytestmark = [pytest.mark.nightly("a rare procedure of a locked network"), NEEDS_PRIVILEGES]
eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)
NAME = f"wnrs{os.getpid()}"
HOMES, OLD, NEW = "AB", "O", "N"
NO_INBOUND = """add table inet router; add chain inet router input { type filter hook input priority 0; }
add rule inet router input ip saddr %s tcp dport 6783 drop"""


def weave(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, "weave", *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def launch(lab: Lab, host: str, *args: str) -> str:
    options = (f"--name={peer_name(NAME, host)}", f"--nickname={host}", "--docker-api=", "--no-dns")
    return weave(lab, host, "launch", *options, *args)


def await_connections(lab: Lab, host: str, count: int) -> None:
    eventually(lambda: weave(lab, host, "status", "connections").count("established encrypted") == count)


def test_new_server_joins_when_the_issuer_of_its_invitation_connects_to_it() -> None:
    links = ("AB", "AO", "BO", "AN", "BN")
    with quiet_lab(lab_file(NAME, "ABON", launch=None, links=links, containers=("B.c", "N.c"))) as lab:
        secret = launch(lab, OLD, "--secure").split()[-1].partition("@")[0]
        for home in HOMES:
            assert lab.run(home, "nft", NO_INBOUND % lab.address(NEW, home)).returncode == 0
            launch(lab, home, "--ipalloc-init=observer", "--join", f"{secret}@{lab.address(OLD, home)}")
        weave(lab, "B", "connect", lab.address("A", "B"))
        await_connections(lab, "B", 2)
        address = weave(lab, "B", "attach", str(lab.namespace("B", "c").path))
        eventually(lambda: lab.run("A", "weave", "lock").returncode == 0)
        weave(lab, OLD, "stop")

        weave(lab, "A", "revoke", OLD)
        assert f"{OLD} gives up" in weave(lab, "A", "rmpeer", "--dry-run", OLD)
        assert f"({OLD})" in weave(lab, "A", "status", "ipam"), "a dry run takes nothing over"
        weave(lab, "A", "rmpeer", OLD)
        token = weave(lab, "A", "invite", lab.address("A", NEW)).split()[-1]
        launch(lab, NEW, "--ipalloc-init=observer", "--join", token)
        for count, home in enumerate(HOMES, 1):
            weave(lab, home, "forget", lab.address(OLD, home))
            weave(lab, home, "connect", lab.address(NEW, home))
            await_connections(lab, NEW, count)
        weave(lab, NEW, "connect", "--replace")

        weave(lab, NEW, "upgrade", "--force")
        assert weave(lab, NEW, "status", "targets") == ""
        weave(lab, NEW, "attach", str(lab.namespace(NEW, "c").path))
        eventually(lambda: lab.run("N.c", "ping", "-c1", "-W1", address).returncode == 0)
