"""Tests the `weave sim` command: its output, error messages and exit statuses."""

import functools
import json
import os
import re
import signal
import subprocess
import sys
from dataclasses import fields, replace
from pathlib import Path

import pytest

from core.effects import Effect
from core.events import Event
from core.replica import Replica
from core.types import Instant
from sim import cli
from sim.actions import ACTIONS, AllocateAddresses, HostIndex, Kill, Start
from sim.run import play, run_seed
from sim.scenario import PARTS, HostSpec, Scenario, Step
from sim.scenario_file import dump, load

ROOT = Path(__file__).parents[3]
QUIET = Scenario("1", (HostSpec("a"), HostSpec("b", (HostIndex(0),))), "10.32.0.0/24", "seed", 3_000)


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def inject_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    """Inject a bug that crashes the second host's agent on any allocation request."""
    apply = Replica.apply

    def broken(self: Replica, event: Event, at: Instant) -> list[Effect]:
        if "Allocate" in repr(event) and self.facts.me.peer.endswith("02"):
            raise RuntimeError("planted")
        return apply(self, event, at)

    monkeypatch.setattr(Replica, "apply", broken)


def failing() -> Scenario:
    steps = (
        Step(500, AllocateAddresses(HostIndex(0), ("c1", "c2"))),
        Step(700, Kill(HostIndex(0))),
        Step(1_234, AllocateAddresses(HostIndex(1), ("c3", "c4"))),
    )
    return replace(QUIET, steps=steps)


def test_explore_runs_the_seeds_and_writes_their_results(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["explore", "--seeds", "0:2", "--jobs", "1", "--out", "c.jsonl"]) == 0
    captured = capsys.readouterr()
    assert captured.out.startswith("2 of 2 seeds run, 0 failed, 0 lost; ")
    assert "2/2 seeds, 0 failed" in captured.err
    lines = [json.loads(line) for line in (directory / "c.jsonl").read_text().splitlines()]
    assert [line["seed"] for line in lines] == [0, 1]
    assert lines[1]["proof"] == run_seed(1).proof


def test_explore_continues_an_existing_results_file_only_with_resume(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.main(["explore", "--seeds", "0:1", "--jobs", "1", "--out", "c.jsonl"]) == 0
    before = (directory / "c.jsonl").read_bytes()
    (directory / "c.jsonl").write_bytes(before + b'{"seed":1')
    assert cli.main(["explore", "--seeds", "0:1", "--jobs", "1", "--out", "c.jsonl"]) == 1
    assert "c.jsonl already exists" in capsys.readouterr().err
    assert cli.main(["explore", "--seeds", "0:2", "--jobs", "1", "--out", "c.jsonl", "--resume"]) == 0
    assert capsys.readouterr().out.startswith("2 of 2 seeds run")
    after = (directory / "c.jsonl").read_bytes()
    assert after.startswith(before)
    assert after.count(b"\n") == 2


def test_sigint_stops_explore_with_a_summary_and_resumable_results(directory: Path) -> None:
    args = ["-m", "sim", "explore", "--seeds", "0:100000", "--jobs", "1", "--out", "c.jsonl"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    # A shell that runs these tests in the background may have set SIGINT to be ignored, which children inherit.
    restore_sigint = functools.partial(signal.signal, signal.SIGINT, signal.SIG_DFL)
    with subprocess.Popen(
        [sys.executable, *args],
        cwd=directory,
        env=environment,
        stdout=-1,
        stderr=-1,
        text=True,
        preexec_fn=restore_sigint,
    ) as process:
        assert process.stderr is not None
        assert process.stderr.readline().startswith("0/100,000 seeds")
        process.send_signal(signal.SIGINT)
        out, err = process.communicate(timeout=120)
    assert process.returncode == cli.INTERRUPTED
    assert " of 100,000 seeds run" in out
    assert "add --resume to the same command" in err
    assert "Traceback" not in err
    done = len((directory / "c.jsonl").read_text().splitlines())
    assert cli.main(["explore", "--seeds", f"0:{done + 1}", "--jobs", "1", "--out", "c.jsonl", "--resume"]) == 0


def test_a_seed_is_recorded_and_replayed(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["record", "seven.json", "7"]) == 0
    assert load((directory / "seven.json").read_text()).title == "Seed 7: all invariants hold"
    capsys.readouterr()
    assert cli.main(["replay", "seven.json"]) == 0
    stdout = capsys.readouterr().out
    assert f"proof {run_seed(7).proof}\n" in stdout
    assert "all invariants hold; " in stdout
    assert cli.main(["record", "seven.json", "8"]) == 1
    assert "seven.json already exists: remove it, or choose another name" in capsys.readouterr().err


def test_replay_until_stops_early_and_prints_the_host_states(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (directory / "q.json").write_text(dump(QUIET))
    assert cli.main(["replay", "q.json", "--until", "2.5"]) == 0
    stdout = capsys.readouterr().out
    assert stdout.startswith("at 2.5 s, proof so far ")
    assert "b  02:00:00:00:00:02  up, process 1" in stdout
    assert cli.main(["replay", "q.json", "--until", "3.5"]) == 1
    assert "q.json: faults end at 3.0 s; omit --until" in capsys.readouterr().err


def test_replay_with_trace_prints_one_line_per_event(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (directory / "q.json").write_text(dump(QUIET))
    assert cli.main(["replay", "q.json"]) == 0
    events = capsys.readouterr().out.split(" events")[0].split()[-1]
    assert cli.main(["replay", "q.json", "--trace"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len([line for line in lines if re.match(r" +\d+\.\d{3} ", line)]) == int(events)


def test_failing_scenario_is_reported_by_replay_and_reduced_by_shrink(
    directory: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    inject_bug(monkeypatch)
    (directory / "f.json").write_text(dump(failing()))
    assert cli.main(["replay", "f.json"]) == 1
    stdout = capsys.readouterr().out
    assert "VIOLATED: crash: Traceback" in stdout
    assert "Kill(host=0" in stdout, "the end of the trace"
    assert cli.main(["shrink", "f.json"]) == 0
    stdout = capsys.readouterr().out
    assert "reduced 3 steps on 2 hosts to 1 on 2" in stdout
    assert "\ncrash: RuntimeError: planted\n" in stdout
    shrunk = load((directory / "f-small.json").read_text())
    assert shrunk.steps == (Step(0, AllocateAddresses(HostIndex(1), ("c1",))),)
    assert shrunk.title == "crash: RuntimeError: planted (seed 1)"
    assert cli.main(["shrink", "f.json", "-o", "g.json", "--max-runs", "2"]) == 0
    stdout = capsys.readouterr().out
    assert "the result may not be minimal" in stdout
    assert (directory / "g.json").exists()


def test_shrink_with_mark_finds_a_minimal_scenario_that_reaches_it(
    directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    steps = (
        Step(100, AllocateAddresses(HostIndex(1), ("c1",))),
        Step(2_000, Kill(HostIndex(0))),
        Step(2_500, Start(HostIndex(0))),
    )
    (directory / "s.json").write_text(dump(replace(QUIET, steps=steps)))
    assert cli.main(["shrink", "s.json", "--mark", "sessions.held-link-resumed"]) == 0
    assert "mark: sessions.held-link-resumed was reached" in capsys.readouterr().out
    shrunk = load((directory / "s-small.json").read_text())
    assert [type(step.action) for step in shrunk.steps] == [Kill]
    assert play(shrunk).marks["sessions.held-link-resumed"]
    assert cli.main(["shrink", "s.json", "--mark", "gossip.equivocation"]) == 1
    assert "s.json: the run does not reach the coverage mark gossip.equivocation" in capsys.readouterr().err


def test_shrink_rejects_a_scenario_without_a_violation(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (directory / "q.json").write_text(dump(QUIET))
    assert cli.main(["shrink", "q.json"]) == 1
    assert "weave sim: q.json: no invariant is violated; nothing to shrink" in capsys.readouterr().err
    assert cli.main(["shrink", "0"]) == 1
    assert "weave sim: 0: no invariant is violated" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "cannot read x.json: No such file or directory"),
        (b"\xe4\xf6", "x.json: not JSON: it is not valid UTF-8 (see byte 0): save it as UTF-8"),
        (b"{", "x.json: not JSON"),
        (b"{}", "x.json: field 'format': this version reads format"),
        (b"weave recording 1\n", "x.json: "),
        (b"weave recording 9\n", "x.json: "),
        (dump(QUIET).replace('"ring": "seed"', '"ring": "sown"').encode(), "field 'ring': expected"),
        (dump(QUIET).replace('"until_ms": 3000', '"until_ms": -1').encode(), "field 'until_ms': expected"),
    ],
)
def test_unreadable_or_invalid_input_file_is_reported_with_the_reason(
    directory: Path, capsys: pytest.CaptureFixture[str], content: bytes | None, message: str
) -> None:
    if content is not None:
        (directory / "x.json").write_bytes(content)
    assert cli.main(["replay", "x.json"]) == 1
    assert message in capsys.readouterr().err


def test_scenario_file_in_utf16_with_crlf_is_replayed(directory: Path) -> None:
    (directory / "x.json").write_bytes(dump(QUIET).replace("\n", "\r\n").encode("utf-16"))
    assert cli.main(["replay", "x.json"]) == 0


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ([], "required: VERB"),
        (["fly"], "invalid choice: 'fly'"),
        (["explore"], "required: --seeds"),
        (["explore", "--seeds", "5:5"], "the range '5:5' is empty"),
        (["explore", "--seeds", "a:b"], "invalid seed 'a': expected a non-negative integer"),
        (["explore", "--seeds=-1:2"], "invalid seed '-1'"),
        (["explore", "--seeds", "0:2", "--jobs", "0"], "expected a positive integer, found '0'"),
        (["explore", "--seeds", "0:2", "--profile", "none"], "invalid choice: 'none'"),
        (["explore", "--seeds", "0:2", "--engine", "mpi"], "invalid choice: 'mpi'"),
        (["explore", "--seeds", "0:2", "--engine", "dask"], "--engine dask needs --scheduler ADDRESS"),
        (["explore", "--seeds", "0:2", "--scheduler", "x"], "--scheduler needs --engine dask"),
        (
            ["explore", "--seeds", "0:2", "--engine", "dask", "--scheduler", "x", "--jobs", "2"],
            "--jobs applies only to --engine local",
        ),
        (["explore", "--seeds", "0:2", "--resume"], "--resume needs --out FILE"),
        (["explore", "--seeds", "0:2", "--out", "no/where"], "cannot write no/where: No such file or directory"),
        (["replay", "x", "--until", "soon"], "expected seconds like 12.5, found 'soon'"),
        (["replay", "."], "cannot read .: Is a directory"),
        (["shrink", "nothing.json"], "cannot read nothing.json: No such file or directory"),
        (["timeline", "x.json"], "cannot read x.json: No such file or directory"),
        (["timeline", "0", "--html", "no/where"], "cannot write no/where: No such file or directory"),
        (["timeline", str(1 << 63)], "invalid seed"),
        (["timeline", "0", "--from", "-1"], "expected seconds like 12.5"),
        (["record", "no/where", "1"], "cannot write no/where: No such file or directory"),
    ],
)
def test_usage_errors_are_explained(capsys: pytest.CaptureFixture[str], args: list[str], message: str) -> None:
    assert cli.main(args) == 1
    assert message in capsys.readouterr().err


def test_timeline_and_shrink_reject_an_agent_recording(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (directory / "r").write_bytes(b"weave recording 1\n")
    for verb in ("timeline", "shrink"):
        assert cli.main([verb, "r"]) == 1
        assert "r is a recording of one agent, not a scenario: use 'weave sim replay'" in capsys.readouterr().err


def test_title_with_a_lone_surrogate_is_printed_safely_and_survives_shrinking(
    directory: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    inject_bug(monkeypatch)
    odd = replace(failing(), title="half \ud800 a character")
    (directory / "f.json").write_text(dump(odd), "utf-8", "backslashreplace")
    assert cli.main(["replay", "f.json"]) == 1
    assert "half ? a character" in capsys.readouterr().out
    assert cli.main(["shrink", "f.json"]) == 0
    assert load((directory / "f-small.json").read_text()).title == odd.title


def test_help_prints_the_usage_and_exits_with_status_zero(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["explore", "--help"]) == 0
    assert "--seeds A:B" in capsys.readouterr().out
    assert "weave sim shrink" in cli.help_text()


def test_help_for_scenarios_describes_every_setting_part_and_step(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["--help-scenarios"]) == 0
    text = capsys.readouterr().out
    described = re.findall(r"^  (\w+).*\n {6}\S", text, re.MULTILINE)
    settings = [field.name for record in (Scenario, HostSpec) for field in fields(record)]
    assert described == [*settings, *PARTS, *(step.__name__ for step in ACTIONS.values())]
    assert "\n  check_every_ms=1000\n      The interval between checks until faults end.\n" in text
    assert "\n  Split(side: tuple[Host, ...])\n      A two-way partition between some hosts and all others.\n" in text
