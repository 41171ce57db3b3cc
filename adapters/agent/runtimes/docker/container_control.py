"""Stops, reconnects and starts containers for `core.compose.start_guard`."""

from collections.abc import Callable

from adapters.agent.runtimes.docker.lost_networks import LostNetworks
from adapters.shared.docker.client import Docker, DockerError
from adapters.shared.docker.events import Work
from core.compose.start_guard import StartGuard
from core.effects import StartContainer, StopContainer
from core.log_level import LogLevel, WriteLog


class ContainerControl:
    """Executes the guard's effects as jobs, which are repeated while Docker does not respond."""

    def __init__(
        self, docker: Docker, guard: StartGuard, lost: LostNetworks, begin: Callable[[Work, str], None], log: WriteLog
    ) -> None:
        self._docker, self._guard, self._lost, self._begin, self._log = docker, guard, lost, begin, log

    def reconnect(self, container: str) -> None:
        """Give a refused container its network back, unless it has started without that, and is being stopped."""
        if container in self._lost and not self._guard.is_stopping(container):
            self._begin(self._lost.reconnect, container)

    def stop(self, effect: StopContainer) -> None:
        """Handle the effect."""
        self._begin(self._kill if effect.is_abrupt else self._stop, effect.container)

    def start(self, effect: StartContainer) -> None:
        """Handle the effect."""
        self._begin(lambda _container: self._start(effect), effect.container)

    async def _stop(self, container: str, timeout_s: int | None = None) -> None:
        if self._guard.is_stopping(container):
            await self._docker.stop(container, timeout_s)

    async def _kill(self, container: str) -> None:
        await self._stop(container, timeout_s=0)

    async def _start(self, effect: StartContainer) -> None:
        try:
            await self._lost.reconnect(effect.container)
            for container in (effect.container, *effect.sidecars):
                await self._docker.start(container)
        except DockerError as error:
            # Without a status, Docker has not responded.
            if not error.status:
                raise
            self._log(LogLevel.WARNING, f"cannot start container {container[:12]} again: {error}")
