"""Tests the text transcript of a simulation, against a golden file and for general properties.

After an intended change to the behaviour of the agent or the simulator, regenerate the golden file:

    python -m sim timeline tests/unit/sim/report/golden/split.json > tests/unit/sim/report/golden/split.txt

Review the diff before you commit it: it shows how the change affects a cluster. The trace hash ("proof") is ignored.

Source: etcd/raft's interaction tests (`raft/testdata`).
"""

import re
from dataclasses import replace
from pathlib import Path

from sim.report.recorder import record_run
from sim.report.transcript import TIME_WIDTH, heading, time_text, transcript
from sim.scenario_file import load
from tests.unit.sim.stories import mixed_faults_log, partition_log

GOLDEN = Path(__file__).parent / "golden"
REGENERATE_COMMAND = (
    "python -m sim timeline tests/unit/sim/report/golden/split.json > tests/unit/sim/report/golden/split.txt"
)
VARYING = re.compile("proof [0-9a-f]+|runs version [0-9.]+")


def test_transcript_of_a_small_scenario_matches_the_golden_file() -> None:
    text = transcript(record_run(load((GOLDEN / "split.json").read_text("utf-8"))))
    golden = (GOLDEN / "split.txt").read_text("utf-8")
    assert VARYING.sub("", text) == VARYING.sub("", golden), f"if the change is intended, run: {REGENERATE_COMMAND}"


def rows(text: str) -> list[str]:
    return text.split("  event\n")[1].splitlines()


def seconds(row: str) -> float:
    return float(row[:TIME_WIDTH].strip().rstrip("s"))


def test_lines_are_in_time_order_and_a_time_range_selects_a_subset() -> None:
    log = partition_log()
    times = [seconds(row) for row in rows(transcript(log))]
    assert times == sorted(times)
    part = rows(transcript(log, from_us=2_000_000, until_us=3_000_000))
    assert part == [row for row in rows(transcript(log)) if 2 <= seconds(row) <= 3]
    assert 0 < len(part) < len(times)


def test_a_burst_between_two_hosts_is_one_line() -> None:
    assert " messages, " in transcript(mixed_faults_log())


def test_line_limit_keeps_the_newest_lines_and_counts_the_omitted_ones() -> None:
    log = partition_log()
    whole, part = rows(transcript(log)), rows(transcript(log, lines_max=10))
    assert part[0].strip() == f"({len(whole) - 10} earlier lines are omitted)"
    assert part[1:] == whole[-10:]


def test_events_are_aligned_with_the_column_of_their_host() -> None:
    text = transcript(partition_log())
    [head] = [line for line in text.splitlines() if line.endswith("  event")]
    [attach] = [line for line in text.splitlines() if line.endswith("attach cache")]
    assert attach.index("attach") == head.index("cedar")
    [power] = [line for line in text.splitlines() if line.endswith("power failure")]
    assert power.index("power") == head.index("birch")


def test_heading_reports_convergence_or_the_violated_invariant() -> None:
    log = partition_log()
    assert heading(log)[-1] == f"All invariants hold; converged in {log.report.recovery_ms / 1000:.1f} s."
    broken = replace(log, report=replace(log.report, violation="I2: 10.32.0.1 is on two interfaces"))
    lines = heading(broken)
    assert any(line.endswith("s: 10.32.0.1 is on two interfaces") for line in lines)
    assert lines[-1].startswith("Invariant: No address is allocated to two containers")
    assert "I2 violated" in transcript(broken)


def test_times_are_formatted_as_seconds_with_millisecond_precision() -> None:
    assert [time_text(at_us) for at_us in (0, 999, 1_000, 12_345_678)] == ["0.000 s", "0.000 s", "0.001 s", "12.345 s"]
