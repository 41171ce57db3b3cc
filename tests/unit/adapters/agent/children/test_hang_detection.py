"""Tests which silent helper processes count as hung."""

import asyncio
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from adapters.agent.children import hang_detection
from adapters.agent.children.hang_detection import BLOCKED_CHECKS_MAX, SILENT_CHECKS_MAX, wait_for_hang
from tests.support.timeouts import UNIT_TIMEOUT_S

PID = 7


@pytest.fixture(autouse=True)
def _short_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hang_detection, "PROBE_S", 0.001)
    monkeypatch.setattr(hang_detection, "CHECK_S", 0.001)


@pytest.mark.parametrize(("state", "extra"), [("T", 0), ("S", 0), ("D", BLOCKED_CHECKS_MAX), ("R", BLOCKED_CHECKS_MAX)])
def test_process_that_waits_for_a_cpu_or_a_disk_gets_longer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str, extra: int
) -> None:
    reads: list[int] = []
    monkeypatch.setattr(hang_detection, "read_stat", lambda pid: reads.append(pid) or SimpleNamespace(state=state))
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "s"))
        listener.listen()
        asyncio.run(asyncio.wait_for(wait_for_hang(tmp_path / "s", PID), UNIT_TIMEOUT_S))
    assert reads == [PID] * (extra or SILENT_CHECKS_MAX)


def test_process_that_listens_late_and_then_greets_is_left_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hang_detection, "CHECK_S", UNIT_TIMEOUT_S)

    async def run() -> None:
        watchdog = asyncio.create_task(wait_for_hang(tmp_path / "s", PID))
        await asyncio.sleep(0.01)
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as listener:
            listener.bind(str(tmp_path / "s"))
            listener.listen()
            listener.setblocking(False)
            for _ in range(2 * SILENT_CHECKS_MAX):
                with (await asyncio.get_running_loop().sock_accept(listener))[0] as client:
                    client.send(b"{}\n")
        assert not watchdog.done()
        watchdog.cancel()

    asyncio.run(asyncio.wait_for(run(), UNIT_TIMEOUT_S))
