"""Tests that real hosts lose no packets while a password is enabled, changed and disabled, and keys are rotated."""

import os
import re
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.kernel.packets_each_ms import Pings
from tests.support import waiting
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
TWO = lab_file(f"wnpr{os.getpid()}", "AB", launch=("--no-dns",), containers=("A.a", "B.b"))
CHANGES = (("none", "first"), ("first", "second"), ("second", "none"))
"""`make test-system` runs only the first change; `make test-passwords` runs all."""
FAKE_CLOCK = """
import os, time
real = time.time_ns
time.time_ns = lambda: real() + 3_600_000_000_000 * os.path.exists(__file__ + ".jumped")
"""
"""A `sitecustomize.py` that fakes a clock jump in agents. Namespaces share the wall clock, which must not change."""


@pytest.fixture
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as lab:
        for host in "AB":
            lab.attach(host, host.lower())
        yield lab


def run_command(lab: Lab, location: str, *args: str) -> str:
    result = lab.run(location, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


eventually = partial(waiting.eventually, timeout_s=SLOW_TIMEOUT_S)


def await_connections(lab: Lab, state: str) -> None:
    eventually(
        lambda: all(f"established {state}" in run_command(lab, host, "weave", "status", "connections") for host in "AB")
    )


def change(lab: Lab, old: str, new: str, clock: Path) -> None:
    command = (f"WEAVE_PASSWORD={new}", "weave", "set-password")
    for host, alarm in (("A", "not changed yet: B"), ("B", "all neighbours use the new password")):
        assert "has two passwords" in run_command(lab, host, "env", f"WEAVE_OLD_PASSWORD={old}", *command)
        assert alarm in run_command(lab, "A", "weave", "status")
    await_connections(lab, "unencrypted fastdp" if new == "none" else "encrypted")
    for host in "AB":
        run_command(lab, host, "env", f"PYTHONPATH={clock.parent}:{Path(__file__).parents[3]}", *command)
        assert "the password is being changed" not in run_command(lab, host, "weave", "status")


def jump_clock(lab: Lab, clock: Path) -> None:
    def addresses() -> list[str]:
        lines = "".join(run_command(lab, host, "weave", "status", "connections") for host in "AB")
        return re.findall(r"(\S+) +established encrypted", lines)

    eventually(lambda: len(addresses()) == 2)
    before = addresses()
    Path(f"{clock}.jumped").touch()
    eventually(lambda: len(now := addresses()) == 2 and now != before)
    # Allow time for the new tunnel to take over.
    time.sleep(3)


def test_password_rollout_and_key_rotation_lose_no_packets(lab: Lab, tmp_path: Path) -> None:
    clock = tmp_path / "sitecustomize.py"
    clock.write_text(FAKE_CLOCK)
    address = re.findall(r"inet ([\d.]+)/", run_command(lab, "B.b", "ip", "-4", "addr", "show", "ethwe"))[0]
    await_connections(lab, "unencrypted fastdp")
    eventually(lambda: lab.run("A.a", "ping", "-c1", "-W1", address).returncode == 0)
    for old, new in CHANGES if os.environ.get("WEAVE_TEST_LONG") else CHANGES[:1]:
        flow = Pings(str(lab.namespace("A", "a").path), address)
        flow.begin()
        try:
            change(lab, old, new, clock)
            if old == "none":
                jump_clock(lab, clock)
        finally:
            flow.end()
        assert flow.sent > 100
        assert flow.lost == 0, f"from {old} to {new}"
