"""Tests the verdict and the problems that `weave status` prints at a terminal."""

from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.status_reader import StatusReader
from core.health.diagnostic import alarm
from core.health.problems import Problem
from core.kernel.reconciler import FailingOperation
from tests.unit.adapters.command.served_network import (
    Host,
    Weave,
    healthy_host,
    serving,
    troubled_host,
)
from tests.unit.core.playbook import config


def test_status_of_a_healthy_host_is_a_verdict_and_the_usual_blocks(tmp_path: Path) -> None:
    with serving(healthy_host(), tmp_path) as weave:
        status, out, err = weave.at_terminal("status")
        blocks = weave.piped("status").out
    assert (status, err) == (0, "")
    assert out == f"host1 is healthy. It reaches 2 other hosts.\n{blocks[:-1]}"


def test_status_of_a_single_host_says_that_it_is_alone(tmp_path: Path) -> None:
    with serving(Host(config(datapath=True)), tmp_path) as weave:
        assert weave.at_terminal("status").out.startswith("me is healthy. It is not connected to any other host.\n")


def test_status_names_each_problem_once_with_its_advice(weave: Weave) -> None:
    status, out, err = weave.at_terminal("status")
    assert (status, err) == (0, "")
    assert out.splitlines()[:5] == [
        "host1 has 3 warnings. It reaches 2 of 3 other hosts.",
        "",
        "warning  peers: host4 is unreachable",
        "         → check that it is up, and run 'weave doctor' there; if it has a new address, run 'weave connect "
        "NEW_ADDRESS' here; if this host has, run 'weave connect NEW_ADDRESS' there; if it is gone for good, run "
        "'weave rmpeer host4'",
        "warning  peers: no connection to 192.0.2.9:6783: connection refused",
    ]
    assert out.splitlines()[5].startswith("         → start the agent on that host")
    assert [out.count(text) for text in ("connection refused", "no healthy endpoint", "host4 is")] == [1, 1, 1]


def test_alarms_and_kernel_failures_are_errors_and_come_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, failure = StatusReader.with_agent_state, FailingOperation("the bridge", "no memory", "free some", 1)
    alarms = ("the disk is full", "the bridge: no memory")
    monkeypatch.setattr(
        StatusReader,
        "with_agent_state",
        lambda self, status: replace(
            read(self, status), problems=tuple(alarm(Problem.FIREWALL, text) for text in alarms), kernel=(failure,)
        ),
    )
    with serving(troubled_host(), tmp_path) as weave:
        out = weave.at_terminal("status").out
    assert out.splitlines()[:5] == [
        "host1 has 2 errors and 3 warnings. It reaches 2 of 3 other hosts.",
        "",
        "error    agent: the disk is full",
        "error    agent: the bridge: no memory",
        "         → free some",
    ]
    assert [out.count(text) for text in ("disk is full", "no memory", "alarms", "kernel", "\n\n\n")] == [1, 1, 0, 0, 0]


def test_status_counts_the_problems_that_it_has_no_room_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read, alarms = StatusReader.with_agent_state, tuple(f"alarm {number}" for number in range(25))
    monkeypatch.setattr(
        StatusReader,
        "with_agent_state",
        lambda self, status: replace(
            read(self, status), problems=tuple(alarm(Problem.FIREWALL, text) for text in alarms)
        ),
    )
    with serving(healthy_host(), tmp_path) as weave:
        lines = weave.at_terminal("status").out.splitlines()
    assert lines[0].startswith("host1 has 25 errors.")
    assert lines[12].startswith("… and 15 more")
