"""Benchmarks the web UI with 100 hosts and 1,000 containers: the browser's frame rate, and the agent's CPU usage.

    python -m bench.page               measure, and print the results
    python -m bench.page serve PORT    run only the server, to view the web UI in your own browser

The server is a separate process that runs the agent's real state machine and HTTP server on synthetic data
(`bench.crowd`). It adds one container per second.

The agent limits itself to 1.5% of one core for updating the map while the web UI is open, and uses none otherwise. To
stay within this limit, it pauses for a minute after each second of work.
"""

import asyncio
import contextlib
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from urllib.error import URLError
from urllib.request import urlopen

from adapters.agent.http.history_routes import HistoryRoutes
from adapters.agent.http.server import HttpServer
from adapters.agent.http.status_routes import StatusRoutes
from adapters.agent.kernel.kernel_access import KernelAccess
from adapters.agent.status_reader import StatusReader
from adapters.agent.storage.history import History
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.agent.web_ui.event_stream import EventStream
from adapters.agent.web_ui.live_source import LiveSource
from adapters.agent.web_ui.past_snapshots import TopologyHistory
from adapters.agent.web_ui.routes import WebUiRoutes
from adapters.shared.clock import now
from adapters.shared.options.settings import parse
from bench.crowd import BORN, PEERS, Crowd
from bench.figures import cpu_seconds
from bench.size import sized
from core.config import Recovered
from core.effects import Persist
from core.events import Started
from core.health.drop_counters import Counters
from core.private_addresses import is_private
from core.replica import Replica
from core.types import ShortId, Ticket
from crdt.fact import Delta, Origin
from crdt.store import Joined
from tests.support.browser import Browser

CHANGE_S = 1.0
SPAN_S = sized(10.0, smallest=1.0)
START_TIMEOUT_S = 30.0
FRAME_COUNT = sized(120, smallest=10)
FRAMES = """
new Promise((resolve) => {
  const count = COUNT;
  const canvas = document.getElementById("canvas");
  const spans = [];
  let before = performance.now();
  const step = (at) => {
    spans.push(performance.now() - before);
    before = performance.now();
    // Every frame is another: somebody moves the picture without a pause.
    const turn = Math.sin(spans.length / 9) * 40;
    canvas.dispatchEvent(new WheelEvent("wheel", { deltaY: turn, clientX: 400, clientY: 300, cancelable: true }));
    if (spans.length < count) requestAnimationFrame(step);
    else resolve(spans.length * 1000 / spans.reduce((sum, span) => sum + span, 0));
  };
  requestAnimationFrame(step);
})
""".replace("COUNT", str(FRAME_COUNT))


def page_figures() -> dict[str, float]:
    """Run the benchmark in a browser, after the topology map has settled."""
    with _server() as (pid, url), Browser() as browser:
        idle = _spent(pid)
        browser.open(url)
        browser.wait_for("document.querySelectorAll('#counts li').length > 2")
        time.sleep(3)
        before_s = _browser_s(browser)
        frames = float(browser.evaluate(FRAMES))
        frame_ms = (_browser_s(browser) - before_s) * 1000 / FRAME_COUNT
        spent = _spent(pid) - idle
        return {"page_frames_per_second": frames, "page_frame_ms": frame_ms, "page_cpu_percent": spent}


def page_line(figures: dict[str, float]) -> str:
    """Format the results as one line."""
    return (
        f"web UI with {PEERS} hosts and 1,000 containers: {figures['page_frames_per_second']:.0f} frames per second "
        f"(target ≥ 30), {figures['page_frame_ms']:.0f} ms of browser CPU time per frame; "
        f"the agent uses {figures['page_cpu_percent']:.1f} % of a CPU for it, at one change per second (≤ 2)"
    )


def _browser_s(browser: Browser) -> float:
    return sum(cpu_seconds(pid) for pid in browser.processes())


def _spent(pid: int) -> float:
    """Return the CPU usage of a process over `SPAN_S`, in percent of one CPU."""
    before = cpu_seconds(pid)
    time.sleep(SPAN_S)
    return (cpu_seconds(pid) - before) / SPAN_S * 100


@contextlib.contextmanager
def _server() -> Iterator[tuple[int, str]]:
    """Run the server in a subprocess, and yield its PID and the URL of the web UI."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    url = f"http://127.0.0.1:{port}/"
    process = subprocess.Popen((sys.executable, "-m", "bench.page", "serve", str(port)))
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                urlopen(url).close()
                break
            except URLError, ConnectionError:
                if time.monotonic() > deadline or process.poll() is not None:
                    raise
                time.sleep(0.1)
        yield process.pid, url
    finally:
        process.terminate()
        process.wait()


async def serve(port: int, directory: Path) -> None:
    """Serve the web UI for a synthetic network that changes every second. The history is stored in `directory`."""
    crowd = Crowd()
    streams = tuple(_whole(crowd))
    replica = Replica(crowd.config, Recovered(Origin(crowd.config.peer, BORN), streams), random.Random(1))
    replica.apply(Started(), now())
    history = History(directory / HISTORY_FILE, lambda: _whole(crowd), size_max=1 << 26)
    history.begin({}, now().wall_ms)
    options = ("--http-addr", f"127.0.0.1:{port}", "--status-addr", "", "--data-dir", str(directory))
    settings = parse(options, {"WEAVE_RUNTIME_DIR": str(directory)})
    settings = replace(settings, config=crowd.config)
    around = _NoKernel()
    status, kernel = StatusReader(replica, around, None, ()), KernelAccess(around, around)  # type: ignore[arg-type]  # a fake
    events, past = EventStream(LiveSource(replica, status, kernel)), HistoryRoutes(settings, status)
    page = WebUiRoutes(events, TopologyHistory.of(settings))
    await HttpServer(settings, [page, past, StatusRoutes(status, kernel)], around, is_private).start()  # type: ignore[arg-type]
    number = 0
    while True:
        await asyncio.sleep(CHANGE_S)
        number += 1
        origin, _ = crowd.attach(1 + number % (PEERS - 1))
        _deliver(replica, crowd, origin, history)


class _NoKernel:
    """A stub for the agent's event loop, kernel driver and journal."""

    history_error = ""

    async def run_on_kernel_thread[T](self, work: Callable[[], T]) -> T:
        """Run the function on the calling thread."""
        return work()

    def counters(self) -> Counters:
        """Return drop counters that are all zero."""
        return Counters()

    def traffic(self, peers: Sequence[ShortId]) -> dict[ShortId, tuple[int, int]]:
        """Return steadily increasing frame counts, sent and received, for some of the peers."""
        at_ms = now().mono_ms
        return {peer: (at_ms * 10 ** (peer % 6), at_ms * 50) if peer % 3 else (0, 0) for peer in peers}


def _deliver(replica: Replica, crowd: Crowd, origin: Origin, history: History) -> None:
    """Deliver a host's new facts to the replica."""
    held = replica.store.head(origin)
    delta = crowd.store.delta_for(origin, held.seq if held else 0)
    joined = replica.store.join(delta)
    assert isinstance(joined, Joined), "facts of a crowd fit"
    replica.facts.absorb(origin, joined.changed, joined.removed, replica.store.stream(origin))
    history.append([(now().wall_ms, Persist(Ticket(1), (delta,), (), sync=True))])


def _whole(crowd: Crowd) -> list[Delta]:
    return [crowd.store.delta_for(origin, 0) for origin in crowd.store.origins()]


def main(arguments: list[str]) -> int:
    """Run only the server, or run the benchmark and print the results."""
    if arguments[:1] == ["serve"]:
        with tempfile.TemporaryDirectory() as directory, contextlib.suppress(KeyboardInterrupt):
            asyncio.run(serve(int(arguments[1]), Path(directory)))
        return 0
    print(page_line(page_figures()))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
