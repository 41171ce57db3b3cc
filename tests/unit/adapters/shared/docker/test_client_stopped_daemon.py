"""Tests that the proxy's background requests do not start a stopped, socket-activated Docker daemon."""

import asyncio
from pathlib import Path

import pytest

from adapters.shared.docker.client import DaemonStopped, Docker, DockerError


class Holders:
    """A stub that reports whether only systemd holds the daemon's socket."""

    def __init__(self, *, is_stopped: bool) -> None:
        self._is_stopped = is_stopped

    def is_holder_unchanged(self) -> bool:
        return False

    def is_daemon_stopped(self) -> bool:
        return self._is_stopped


@pytest.mark.parametrize("is_stopped", [True, False])
def test_background_requests_connect_only_to_a_running_daemon(tmp_path: Path, is_stopped: bool) -> None:
    async def scenario() -> None:
        connected = asyncio.Event()

        async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connected.set()
            writer.close()

        path = tmp_path / "docker.sock"
        async with await asyncio.start_unix_server(serve, path):
            docker = Docker(f"unix://{path}", timeout_s=5, only_if_running=True)
            docker._holders = Holders(is_stopped=is_stopped)  # type: ignore[assignment]
            with pytest.raises(DockerError) as info_error:
                await docker.info()
            with pytest.raises(DockerError) as events_error:
                await anext(docker.events(("container",), ("start",)))
            assert [isinstance(error.value, DaemonStopped) for error in (info_error, events_error)] == [is_stopped] * 2
            assert connected.is_set() != is_stopped

    asyncio.run(scenario())


def test_unresponsive_daemon_is_reported_as_a_timeout(tmp_path: Path) -> None:
    async def scenario() -> None:
        release = asyncio.Event()

        async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await release.wait()
            writer.close()

        path = tmp_path / "docker.sock"
        async with await asyncio.start_unix_server(serve, path):
            with pytest.raises(DockerError, match=r"docker\.sock is not responding: timeout"):
                await Docker(f"unix://{path}", timeout_s=0.01).info()
            release.set()

    asyncio.run(scenario())
