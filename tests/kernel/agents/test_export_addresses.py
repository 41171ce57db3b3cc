"""Tests an export with an address on real agents, beside a program on that port and a host of the previous release."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab, peer_name
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import PREVIOUS, released_weave
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME, DB = f"wnea{os.getpid()}", "10.32.0.7"
SERVER = """
import socket, sys
with socket.create_server((sys.argv[1], 5432)) as server:
    while True:
        with server.accept()[0] as client:
            client.sendall(sys.argv[1].encode())
"""
CLIENT = "import socket, sys; print(socket.create_connection((sys.argv[1], 5432), 2).recv(99).decode())"


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(lab_file(NAME, "AB", launch=None, containers=["A.db"])) as lab:
        yield lab


def run(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def server_at(lab: Lab, client: str, address: str) -> str:
    return lab.run(client, sys.executable, "-c", CLIENT, address, timeout_s=SLOW_TIMEOUT_S).stdout.strip()


def test_no_release_widens_an_export_and_it_hides_no_program(lab: Lab, tmp_path: Path) -> None:
    old, (at_a, at_b) = released_weave(PREVIOUS, tmp_path), (lab.address("A", "B"), lab.address("B", "A"))
    for host, weave, peers in (("A", old, ()), ("B", "weave", (at_a,))):
        run(lab, host, weave, "launch", "--docker-api=", f"--name={peer_name(NAME, host)}", *peers)
    run(lab, "A", old, "attach", f"{DB}/12", lab.namespace("A", "db").path)
    database = lab.start("A.db", sys.executable, "-c", SERVER, DB)
    run(lab, "A", old, "service", "export", "db", "5432", "--on", "all", "--to", DB)
    eventually(lambda: server_at(lab, "B", at_a) == server_at(lab, "A", at_b) == DB)

    local_database = lab.start("B", sys.executable, "-c", SERVER, "127.0.0.1")
    eventually(lambda: server_at(lab, "B", "127.0.0.1") == "127.0.0.1")
    limit = ("weave", "service", "export", "db", "127.0.0.1:5432", "--on", "all", "--to", DB)
    refusal = lab.run("B", *limit, timeout_s=SLOW_TIMEOUT_S)
    assert (refusal.returncode, "is listening on 127.0.0.1:5432/tcp" in refusal.stderr) == (1, True)
    local_database.kill()
    local_database.communicate()
    eventually(lambda: "127.0.0.1:5432" not in run(lab, "B", "ss", "-ltn"))

    run(lab, "B", *limit)
    eventually(lambda: server_at(lab, "B", at_a) == server_at(lab, "A", at_b) == "")
    eventually(lambda: server_at(lab, "B", "127.0.0.1") == server_at(lab, "A", "127.0.0.1") == DB)

    local_database = lab.start("B", sys.executable, "-c", SERVER, "127.0.0.1")
    eventually(lambda: server_at(lab, "B", "127.0.0.1") == "127.0.0.1")
    assert "another process on this host" in run(lab, "B", "weave", "service", "ls")
    local_database.kill()
    local_database.communicate()
    eventually(lambda: "127.0.0.1:5432" not in run(lab, "B", "ss", "-ltn") and server_at(lab, "B", "127.0.0.1") == DB)

    run(lab, "B", old, "upgrade", "--force")
    eventually(lambda: server_at(lab, "B", "127.0.0.1") == DB)
    assert server_at(lab, "B", at_a) == server_at(lab, "A", at_b) == ""
    database.kill()
    database.communicate()


@pytest.mark.nightly("a further path of the way back")
def test_export_on_all_hosts_stays_open_on_the_way_back_and_keeps_the_address(lab: Lab, tmp_path: Path) -> None:
    old, (at_a, at_b) = released_weave(PREVIOUS, tmp_path), (lab.address("A", "B"), lab.address("B", "A"))
    export = ("weave", "service", "export", "db", "5432", "--on", "all", "--to", DB)
    run(lab, "A", "weave", "launch", "--docker-api=", f"--name={peer_name(NAME, 'A')}")
    run(lab, "A", "weave", "attach", f"{DB}/12", lab.namespace("A", "db").path)
    database = lab.start("A.db", sys.executable, "-c", SERVER, DB)
    run(lab, "A", *export)
    run(lab, "B", old, "launch", "--docker-api=", f"--name={peer_name(NAME, 'B')}", at_a)
    eventually(lambda: server_at(lab, "B", at_a) == server_at(lab, "B", at_b) == DB)

    run(lab, "A", *export)
    refusal = lab.run("A", *(word.replace("5432", "5433").replace("db", "new") for word in export))
    assert (refusal.returncode, "--masquerade" in refusal.stderr) == (1, True)

    for weave in (old, "weave"):
        run(lab, "A", weave, "upgrade", "--force")
        eventually(lambda: server_at(lab, "B", at_a) == server_at(lab, "B", at_b) == DB)
        assert "keeps the client's address" in run(lab, "A", weave, "service", "ls")
    database.kill()
    database.communicate()
