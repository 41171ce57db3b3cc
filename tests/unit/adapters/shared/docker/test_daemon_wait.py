"""Tests waiting for the Docker daemon: retries back off, but happen at once when its socket appears."""

import asyncio
from pathlib import Path

import pytest

from adapters.shared.docker import daemon_wait
from adapters.shared.docker.daemon_wait import DaemonWait


@pytest.mark.parametrize("name", ["docker.sock", "docker.pid"])
def test_new_file_in_the_socket_directory_triggers_an_immediate_retry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setattr(daemon_wait, "FIRST_S", 1000.0)

    async def scenario() -> None:
        waiting = DaemonWait(f"unix://{tmp_path}/docker.sock")
        for _ in range(2):
            attempt = asyncio.ensure_future(waiting.next_attempt())
            await asyncio.sleep(0)
            (tmp_path / name).touch()
            async with asyncio.timeout(10):
                await attempt
            (tmp_path / name).unlink()
        waiting.close()

    asyncio.run(scenario())


@pytest.mark.parametrize("address", ["unix:///no/such/folder/docker.sock", "tcp://127.0.0.1:2375"])
def test_retries_back_off_exponentially_without_a_directory_to_watch(
    monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    monkeypatch.setattr(daemon_wait, "FIRST_S", 0.001)
    monkeypatch.setattr(daemon_wait, "MAX_S", 0.003)

    async def scenario() -> list[float]:
        waiting, pauses = DaemonWait(address), []
        for _ in range(4):
            pauses.append(waiting._pause_s)
            await waiting.next_attempt()
        waiting.close()
        return [*pauses, waiting._pause_s]

    assert asyncio.run(scenario()) == [0.001, 0.002, 0.003, 0.003, 0.001]
