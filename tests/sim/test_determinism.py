"""Tests that the simulator is deterministic: traces and timelines are identical across processes and hash seeds."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system
SEEDS = (3, 8, 20, 24)
GOLDEN = Path(__file__).parents[1] / "unit" / "sim" / "report" / "golden" / "split.json"
PROGRAM = """if True:
    import hashlib
    import sys
    from pathlib import Path

    from sim.explore.campaign import run_seed
    from sim.report.timeline import show
    from sim.scenario_file import load

    picture = show(load(Path(sys.argv[1]).read_text("utf-8")))
    for text in (picture.text, picture.html, picture.svg):
        print(len(text), hashlib.sha256(text.encode()).hexdigest())
    print(*(run_seed(int(seed)).proof for seed in sys.argv[2:]))
"""


@pytest.fixture(scope="module")
def outputs() -> tuple[list[str], list[str]]:
    """Run two processes concurrently, with different hash seeds, and return the lines that each one prints."""
    processes = [start_process(hash_seed) for hash_seed in ("1", "4242")]
    first, second = (process.communicate()[0].splitlines() for process in processes)
    assert [process.returncode for process in processes] == [0, 0]
    return first, second


def start_process(hash_seed: str) -> subprocess.Popen[str]:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    command = [sys.executable, "-c", PROGRAM, str(GOLDEN), *map(str, SEEDS)]
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)


def test_trace_hashes_are_identical_across_processes(outputs: tuple[list[str], list[str]]) -> None:
    first, second = (lines[-1].split() for lines in outputs)
    assert len(set(first)) == len(SEEDS), "different seeds, different runs"
    assert first == second


def test_text_html_and_svg_timelines_are_identical_across_processes(outputs: tuple[list[str], list[str]]) -> None:
    first, second = (lines[:-1] for lines in outputs)
    assert [int(line.split()[0]) > 0 for line in first] == [True] * 3, "the text, HTML and SVG are not empty"
    assert first == second
