"""`make soak` runs every profile, prints its seeds, and fails if one of them does."""

import re
import sys
from functools import partial
from pathlib import Path

import pytest

from sim.explore.local_workers import Workers
from tests import soak

pytestmark = pytest.mark.nightly("many simulations")
BUGGY_WORKER = """
import runpy, sys
from tests.sim import planted
with planted.publish_before_durable():
    runpy.run_module("sim.explore.worker_process", run_name="__main__")
"""


def test_every_profile_runs_at_least_one_seed_however_short_the_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(soak, "PROFILES", ("agreement", "edge"))
    assert soak.main(["--minutes=1e-12", "--first-seed=3", f"--out={tmp_path}"]) == 0
    lines = re.findall(r"--profile (\w+) --seeds 3:4: 1 run, 0 failed", capsys.readouterr().out)
    assert lines == ["agreement", "edge"]


def test_failing_seed_fails_the_soak_and_saves_its_scenario(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(soak, "PROFILES", ("all",))
    monkeypatch.setattr(soak, "Workers", partial(Workers, command=(sys.executable, "-c", BUGGY_WORKER, "all")))
    assert soak.main(["--seeds=4", "--first-seed=0", f"--out={tmp_path}"]) == 1
    assert f"weave sim replay {min(tmp_path.glob('*.json'))}" in capsys.readouterr().out
