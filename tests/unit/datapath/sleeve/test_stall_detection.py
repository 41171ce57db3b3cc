"""Tests that an unresponsive forwarding process is killed if it hangs, but not while it is blocked in the kernel."""

import os
import select
import socket
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from adapters.agent.children import handover as children
from datapath.sleeve import handover, process, stall_detection
from tests.support.timeouts import TIMEOUT_S

BEAT = "import os; from datapath.sleeve.control import Beat, encode; os.write(0, encode(Beat()))"
BLOCK_IN_KERNEL = "os.posix_spawn('/bin/true', ['true'], {{}}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, '{}', 0, 0)])"
"""Code that blocks in state D, as if on a kernel lock, until another process opens a named pipe."""


@pytest.fixture
def pipe(tmp_path: Path) -> Iterator[Path]:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    yield path
    release(path)


def release(pipe: Path) -> None:
    os.close(os.open(pipe, os.O_RDWR))


@pytest.mark.parametrize(("code", "deaths"), [(BLOCK_IN_KERNEL, 0), ("while True: pass", 1), ("os.read(0, 1)", 1)])
def test_hung_worker_is_killed_but_one_in_uninterruptible_sleep_is_not(
    code: str, deaths: int, pipe: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(process, "CHECK_MS", 20)
    monkeypatch.setattr(process, "REST_MS", 20)
    monkeypatch.setattr(stall_detection, "SPINNING_S", 0.3)
    sleeve = process.Sleeve(children.ChildProcess((sys.executable, "-c", f"{BEAT}\n{code.format(pipe)}")), pipe.parent)
    sleeve.is_final = True
    sleeve.start("tap", 1)
    try:
        for _ in range(3000 if deaths else 20 * process.HUNG_CHECKS):
            assert select.select([sleeve], [], [], TIMEOUT_S)[0], "the timer repeats"
            sleeve.read()
            if sleeve.deaths:
                break
        assert sleeve.deaths == deaths
    finally:
        sleeve.close()


@pytest.mark.parametrize(
    ("name", "kind", "take_over"),
    [
        (handover.NAME, socket.SOCK_SEQPACKET, handover.take_over),
        ("proxy-1.sock", socket.SOCK_STREAM, children.find_processes),
    ],
)
def test_new_agent_waits_for_a_helper_process_in_uninterruptible_sleep(
    name: str, kind: int, take_over: Callable[[Path], object], pipe: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(handover, "ANSWER_S", 0.05)
    monkeypatch.setattr(children, "GREETING_S", 0.05)
    listen = f"import socket; s = socket.socket(socket.AF_UNIX, {kind:d}); s.bind('{pipe.parent / name}'); s.listen()"
    child = children.ChildProcess((sys.executable, "-c", f"{listen}\n{BEAT}\n{BLOCK_IN_KERNEL.format(pipe)}"))
    with child.spawn() as connection, ThreadPoolExecutor(1) as pool:
        assert connection.recv(100)
        taking_over = pool.submit(take_over, pipe.parent)
        assert wait([taking_over], 1.5).not_done
        while not taking_over.done():
            release(pipe)
            time.sleep(0.05)
    child.reap()
