"""Tests running simulator seeds on a real Dask cluster: a scheduler and two worker processes on loopback."""

import importlib.util
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from sim import cli
from sim.explore import dask_cluster
from sim.explore.dask_cluster import Cluster, run_shard
from sim.explore.local_workers import EngineError
from sim.explore.results import Finding, Lost, find
from tests.sim.shards_for_tests import FATAL_SEED, run_shard_or_die

pytestmark = pytest.mark.nightly("further third-party programs")
ROOT = Path(__file__).parents[2]
PROFILE = "agreement"
"""The profile with the shortest runs. The engine treats all profiles alike."""

needs_dask = pytest.mark.skipif(
    importlib.util.find_spec("distributed") is None, reason="needs the optional extra: pip install '.[dask]'"
)


class DaskProcesses:
    """The scheduler and worker processes of a Dask cluster."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        args = ("--host", "127.0.0.1", "--port", "0", "--no-dashboard")
        self.scheduler = self.start("dask_scheduler", *args, stderr=subprocess.PIPE)
        self.address = ""
        # The scheduler logs its address once it accepts connections.
        assert self.scheduler.stderr is not None
        for line in self.scheduler.stderr:
            if " at:" in line and "tcp://" in line:
                self.address = "tcp://" + line.split("tcp://")[1].strip()
                break

    def start(self, program: str, *args: str, stderr: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", f"distributed.cli.{program}", *args]
        environment = {
            **os.environ,
            "PYTHONPATH": str(ROOT),
            # Blame a task for the first worker that dies, without retrying it.
            "DASK_DISTRIBUTED__SCHEDULER__ALLOWED_FAILURES": "0",
        }
        process = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=stderr, text=True)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def add_worker(self) -> None:
        self.start("dask_worker", self.address, "--host", "127.0.0.1", "--nthreads", "1", "--no-dashboard")


@pytest.fixture(autouse=True)
def small_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dask_cluster, "SHARD_SEEDS", 3)


@pytest.fixture
def processes() -> Iterator[DaskProcesses]:
    with ExitStack() as stack:
        yield DaskProcesses(stack)


@pytest.fixture(scope="module")
def cluster() -> Iterator[str]:
    with ExitStack() as stack:
        processes = DaskProcesses(stack)
        processes.add_worker()
        processes.add_worker()
        yield processes.address


@needs_dask
def test_dask_campaign_resumes_and_yields_the_same_trace_hashes_as_local_runs(
    cluster: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "c.jsonl"
    args = ["explore", "--engine", "dask", "--scheduler", cluster, "--profile", PROFILE, "--out", str(out)]
    assert cli.main([*args, "--seeds", "0:5"]) == 0
    assert cli.main([*args, "--seeds", "0:12", "--resume"]) == 0
    assert "12 of 12 seeds run, 0 failed, 0 lost" in capsys.readouterr().out
    trace_hashes = {line["seed"]: line["proof"] for line in map(json.loads, out.read_text().splitlines())}
    assert sorted(trace_hashes) == list(range(12))
    for seed in (1, 4, 11):
        assert trace_hashes[seed] == find(seed, PROFILE).result.proof


@needs_dask
def test_seed_that_kills_its_worker_is_reported_lost_and_other_seeds_complete(cluster: str) -> None:
    outcomes = list(Cluster(cluster, PROFILE, run_shard_or_die).run(range(8)))
    assert sorted(outcome.result.seed for outcome in outcomes if isinstance(outcome, Finding)) == [
        seed for seed in range(8) if seed != FATAL_SEED
    ]
    lost = [outcome for outcome in outcomes if isinstance(outcome, Lost)]
    assert [outcome.seed for outcome in lost] == [FATAL_SEED]
    assert lost[0].why.startswith("workers of the cluster: ")


@needs_dask
def test_workers_with_a_different_code_version_are_rejected(cluster: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dask_cluster, "code_id", lambda: "0123")
    with pytest.raises(EngineError, match=r"cannot run seeds: its code .* differs from the client's \(0123\)"):
        list(Cluster(cluster, PROFILE).run(range(2)))


@needs_dask
def test_losing_the_scheduler_aborts_the_campaign_and_suggests_resume(processes: DaskProcesses) -> None:
    processes.add_worker()
    running = Cluster(processes.address, PROFILE).run(range(1_000_000))
    next(running)
    processes.scheduler.kill()
    with pytest.raises(EngineError, match=r"lost the connection to the scheduler at .*; .* --resume"):
        list(running)


@needs_dask
def test_unreachable_scheduler_or_one_without_workers_is_reported(
    processes: DaskProcesses, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dask_cluster, "WORKERS_S", 1)
    monkeypatch.setattr(dask_cluster, "CONNECT_S", 1)
    with pytest.raises(EngineError, match=r"the scheduler at tcp://.* has no workers: start some with 'dask worker"):
        list(Cluster(processes.address, PROFILE).run(range(2)))
    processes.scheduler.kill()
    processes.scheduler.wait()
    with pytest.raises(EngineError, match=r"cannot reach a scheduler at tcp://127.0.0.1:\d+: start one"):
        list(Cluster(processes.address, PROFILE).run(range(2)))


def test_missing_dask_package_is_reported_with_the_install_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)
    with pytest.raises(EngineError, match=r"pip install '\.\[dask\]'"):
        list(Cluster("tcp://127.0.0.1:1", PROFILE).run(range(2)))


def test_shard_runs_its_seeds_in_the_given_order() -> None:
    code = find(0, PROFILE).result.code
    texts = run_shard((3, 1), PROFILE, code)
    seeds = [json.loads(text)["result"]["seed"] for text in texts]
    assert seeds == [3, 1]
    assert replace(find(3, PROFILE).result, cpu_ms=0).proof == json.loads(texts[0])["result"]["proof"]
