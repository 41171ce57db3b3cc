"""Tests that the recorded events of a real agent (`--record`) replay to the same decisions."""

import io
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.hosts import Lab
from core.effects import Execute
from core.events import AttachRequested, CommandReceived, KernelDumped, OpsDone, Persisted, Received
from sim.recording import Replay, Step, replay_recording
from tests.support.labs import HostTable, consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnr{os.getpid()}"


def lab_text(directory: Path) -> str:
    hosts: dict[str, HostTable] = {"A": {"peers": [], "launch": ["--record", f"{directory}/A"]}, "B": {"peers": []}}
    return lab_file(NAME, hosts, launch=consensus(2), containers=("A.a1",))


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("recordings")


@pytest.fixture(scope="module")
def lab(directory: Path) -> Iterator[Lab]:
    text = lab_text(directory)
    with quiet_lab(text) as lab:
        yield lab


def weave(lab: Lab, *args: str) -> str:
    result = lab.run("A", "weave", *args, timeout_s=TIMEOUT_S)
    assert result.returncode == 0, result.stderr
    return result.stdout


def replayed(file: Path) -> tuple[list[Step], Replay]:
    replay = Replay(file.read_bytes())
    steps = list(replay.steps())
    assert steps
    assert replay.outcome.difference == "", steps[-1]
    return steps, replay


def test_recording_of_an_agent_run_replays_to_the_same_decisions(lab: Lab, directory: Path) -> None:
    weave(lab, "connect", lab.address("B", "A"))
    eventually(lambda: "established" in weave(lab, "status", "connections"))
    path = str(lab.namespace("A", "a1").path)
    address = weave(lab, "attach", path).strip()
    weave(lab, "status")
    weave(lab, "detach", path)
    weave(lab, "stop")

    assert (directory / "A").stat().st_mode & 0o777 == 0o600
    steps, replay = replayed(directory / "A")
    assert replay.outcome.ended == "the agent was stopped"
    assert replay.begun.config.nickname == "A"
    kinds = {type(step.event) for step in steps}
    assert {AttachRequested, CommandReceived, KernelDumped, OpsDone, Persisted, Received} <= kinds
    assert any(isinstance(effect, Execute) for step in steps for effect in step.effects)
    out = io.StringIO()
    assert replay_recording(directory / "A", None, out) == 0
    assert address in out.getvalue()
    assert f"identical: {len(steps)} events in " in out.getvalue()


@pytest.mark.nightly("a further way in which a recording ends")
def test_recording_of_a_killed_agent_replays_to_the_last_complete_record(lab: Lab, directory: Path) -> None:
    weave(lab, "stop")
    lab.launch("A")
    weave(lab, "connect", lab.address("B", "A"))
    eventually(lambda: "established" in weave(lab, "status", "connections"))
    weave(lab, "prime")
    weave(lab, "stop")
    lab.launch("A")
    path = str(lab.namespace("A", "a1").path)
    address = weave(lab, "attach", path).strip()
    pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not agent_process.is_alive(pid))

    steps, replay = replayed(directory / "A")
    assert replay.begun.stream_count >= 2, "this run must start from the previous run's state"
    assert replay.outcome.ended.startswith("the agent was killed")
    assert any(address in repr(step.effects) for step in steps)
    _, earlier = replayed(directory / "A.1")
    assert earlier.outcome.ended == "the agent was stopped", "the previous recording must be rotated"


def test_recording_that_cannot_start_is_a_problem_until_its_advice_is_followed(lab: Lab, directory: Path) -> None:
    def has_problem() -> bool:
        return "cannot record to" in lab.run("B", "weave", "status", timeout_s=TIMEOUT_S).stdout

    def run(*args: str) -> str:
        result = lab.run("B", "weave", *args, timeout_s=TIMEOUT_S)
        assert result.returncode == 0, result.stderr
        return result.stderr

    assert "cannot record to" in run("set", "--record", f"{directory}/missing/B")
    assert has_problem()
    (directory / "missing").mkdir()
    run("upgrade", "--force")
    assert not has_problem()
    assert (directory / "missing" / "B").exists()
