"""Measures the frame rate and the browser's CPU time per frame when the web UI shows 200 hosts and 5,000 containers.

    python -m bench.large_page         measure, and print the results
    python -m bench.large_page draw    regenerate the manual's screenshots, docs/how-to/picture*.png

The data is the synthetic network of the web UI's tests. The frame rate drops on a busy machine, so the CPU time is the
more reliable result.
"""

import contextlib
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from bench.figures import cpu_seconds
from bench.page import FRAME_COUNT, FRAMES
from bench.size import sized
from tests.support.browser import Browser

ROOT = Path(__file__).parents[1]
SERVER = ROOT / "tests" / "unit" / "adapters" / "agent" / "web_ui" / "sample_network.py"
HOSTS, CONTAINERS = 200, 5_000
LARGEST = sized((1_000, 30_000), smallest=(HOSTS, CONTAINERS))
"""The numbers of hosts and containers for measuring the startup time, which includes the browser's."""
CLOSER = "for (let step = 0; step < 3; step += 1) document.getElementById('closer').click()"
PICTURES = (("picture", 3, 8, (1280, 760)), ("picture-crowd", HOSTS, CONTAINERS, (1440, 900)))
"""Name, hosts, containers, and size in pixels."""
SETTLE_S = 3.0
"""Long enough for the topology map to settle and show the first traffic rates."""


def large_page_figures() -> dict[str, float]:
    """Measure during continuous zooming, first in the overview and then zoomed in by three steps."""
    figures = {}
    with _opened(HOSTS, CONTAINERS, (1440, 900)) as browser:
        for name, action in (("afar", ""), ("near", CLOSER)):
            browser.evaluate(action)
            before = _spent_s(browser)
            figures[f"large_page_{name}_frames_per_second"] = float(browser.evaluate(FRAMES))
            spent_s = sum(spent - before.get(pid, 0.0) for pid, spent in _spent_s(browser).items())
            figures[f"large_page_{name}_frame_ms"] = spent_s * 1000 / FRAME_COUNT
    with _opened(*LARGEST, (1440, 900)) as browser:
        figures["largest_page_start_seconds"] = sum(_spent_s(browser).values())
    return figures


def large_page_line(figures: dict[str, float]) -> str:
    """Format the results as one line."""
    return (
        f"web UI with {HOSTS} hosts and {CONTAINERS:,} containers: "
        f"{figures['large_page_afar_frames_per_second']:.0f} frames per second (target ≥ 30), "
        f"{figures['large_page_afar_frame_ms']:.0f} ms of browser CPU time per frame; zoomed in "
        f"{figures['large_page_near_frames_per_second']:.0f} and {figures['large_page_near_frame_ms']:.0f} ms; "
        f"with {LARGEST[0]:,} and {LARGEST[1]:,}, the browser and web UI start in "
        f"{figures['largest_page_start_seconds']:.1f} s of CPU time"
    )


def draw_manual() -> None:
    """Save the screenshots for the manual."""
    for name, hosts, containers, size in PICTURES:
        with _opened(hosts, containers, size) as browser:
            browser.screenshot(ROOT / "docs" / "how-to" / f"{name}.png")


@contextlib.contextmanager
def _opened(hosts: int, containers: int, size: tuple[int, int]) -> Iterator[Browser]:
    """Serve a synthetic network from a subprocess, and yield a browser that shows it."""
    command = (sys.executable, str(SERVER), "0", str(hosts), str(containers))
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env={"PYTHONPATH": str(ROOT)}) as server:
        assert server.stdout is not None, "it is a pipe"
        try:
            with Browser() as browser:
                browser.device(*size)
                browser.open(server.stdout.readline().strip())
                browser.wait_for("document.querySelectorAll('#counts li').length > 2")
                time.sleep(SETTLE_S)
                yield browser
        finally:
            server.terminate()


def _spent_s(browser: Browser) -> dict[int, float]:
    """Return the CPU time of each browser process, skipping any that have exited."""
    spent = {}
    for pid in browser.processes():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            spent[pid] = cpu_seconds(pid)
    return spent


if __name__ == "__main__":
    if sys.argv[1:] == ["draw"]:
        draw_manual()
    else:
        print(large_page_line(large_page_figures()))
