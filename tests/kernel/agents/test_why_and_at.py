"""Tests `weave why` and `weave at` with three real agents: an uninvolved host explains the history of an address."""

import json
import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from adapters.shared.agent_client import send_request
from adapters.tools.lab.hosts import Lab, peer_name
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually_contains

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnb{os.getpid()}"
SEEDS = ",".join(peer_name(NAME, host) for host in ("A", "B"))
TEXT = lab_file(NAME, "ABC", launch=("--ipalloc-range", "10.32.0.0/28", "--ipalloc-init", f"seed={SEEDS}"))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TEXT) as lab:
        yield lab


def weave(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
    return result.stdout + result.stderr


def request(host: str, method: str, path: str) -> str:
    return send_request(Path(f"/run/weavenet-lab/{NAME}/{host}/run/control.sock"), method, path)


def test_why_and_at_explain_the_current_and_past_holder_of_an_address(lab: Lab) -> None:
    eventually_contains(lambda: weave(lab, "C", "status", "peers"), "(A)")
    # B owns half of the range, so the last addresses come from a grant.
    address = [request("A", "POST", f"/ip/c{index}") for index in range(9)][-1].partition("/")[0]
    now = eventually_contains(lambda: weave(lab, "C", "why", address), f"{address} is held by c8 on A")
    assert any("A claimed" in line and "given by B to A on its request" in line for line in now.splitlines())
    assert "belonged to B: 10.32.0.0/28 was divided among " in now, "the order of names differs between runs"
    cited = json.loads(weave(lab, "C", "why", "--json", address))["steps"][0]["fact"]
    assert cited.startswith(f"{peer_name(NAME, 'A')}@")
    eventually_contains(lambda: weave(lab, "C", "at", "-0s", "status", "ipam"), "(A)")
    eventually_contains(lambda: weave(lab, "C", "at", "-0s", "why", address), f"{address} is held by c8 on A")
    then = str(time.time())
    time.sleep(1.1)
    request("A", "DELETE", "/ip/c8")
    request("A", "POST", "/ip/d0")
    now = eventually_contains(lambda: weave(lab, "C", "why", address), f"{address} is held by d0 on A")
    assert "previously, A allocated it to c8 (allocate)" in now
    assert f"{address} is held by c8 on A" in weave(lab, "C", "at", then, "why", address)
    shares = weave(lab, "C", "status", "ipam")
    assert weave(lab, "C", "at", then, "status", "ipam").endswith(shares)
    weave(lab, "C", "stop")
    assert f"{address} is held by d0 on A" in weave(lab, "C", "why", address), "without an agent, the journal is read"
    assert "begins at" in weave(lab, "C", "at", "-1h", "status")


def test_at_reports_a_gap_while_the_history_cannot_be_written(lab: Lab) -> None:
    def gap(when: str) -> str:
        return json.loads(weave(lab, "B", "at", when, "report"))["AsOf"]["Gap"]

    before = str(time.time())
    time.sleep(1.1)
    weave(lab, "B", "dns-add", "192.0.2.1", "-h", "recorded.weave.local")
    eventually_contains(lambda: weave(lab, "B", "at", "-0s", "status", "dns"), "192.0.2.1")

    with closing(sqlite3.connect(Path(lab.environment("B")["WEAVE_DATA_DIR"], "history.db"))) as other_program:
        other_program.execute("BEGIN IMMEDIATE")
        weave(lab, "B", "dns-add", "192.0.2.2", "-h", "missed.weave.local")
        eventually_contains(lambda: weave(lab, "B", "status"), "cannot write the history")
        assert "changes in that period are unknown" in weave(lab, "B", "at", "-0s", "status", "dns")
        assert "database is locked" in gap("-0s")
        assert gap(before) == ""

    weave(lab, "B", "dns-add", "192.0.2.3", "-h", "resumed.weave.local")
    eventually_contains(lambda: weave(lab, "B", "at", "-0s", "status", "dns"), "192.0.2.2")
    assert gap("-0s") == ""
