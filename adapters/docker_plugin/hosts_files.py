"""Repairs a container's own line in /etc/hosts, before its entrypoint runs.

Docker 28 and 29.0 write an address that the driver has chosen as `::ffff:10.48.0.2`. `hostname -i` then prints that
form, with which many servers fail. Docker requests `EndpointOperInfo` after it has written the file, and before it
starts the process. It no longer recognises a repaired line, so that line is also removed here. A comment above the
line names its endpoint, so that a restarted plugin finds it. Source: moby, libnetwork/etchosts.
"""

import asyncio
import re
from collections.abc import Callable
from pathlib import Path

from adapters.shared.docker.etc_hosts import HostsError, change_file
from core.log_level import LogLevel, WriteLog

MAPPED = "::ffff:"
REMEMBERED_MAX = 16_384
"""More endpoints than a host has. Docker does not report every deletion, and a forgotten file is searched for."""


def unmapped(text: str, endpoint: str, address: str) -> str:
    """Return a hosts file in which the lines of an endpoint have its plain IPv4 address."""
    return re.sub(f"(?m)^{MAPPED}{re.escape(address)}\t", f"{_comment(endpoint)}{address}\t", text)


def without_endpoint(text: str, endpoint: str) -> str:
    """Return a hosts file without the lines that `unmapped` has changed."""
    return re.sub(f"(?m)^{re.escape(_comment(endpoint))}(?:[0-9.]+\t.*\n)?", "", text)


class HostsFiles:
    """The hosts files of the containers whose addresses the driver has chosen."""

    def __init__(self, log: WriteLog) -> None:
        self._log = log
        self._addresses: dict[str, str] = {}
        """By endpoint."""
        self._files: dict[str, Path] = {}

    def created(self, endpoint: str, address: str) -> None:
        """Record the address of a new endpoint."""
        self._addresses[endpoint] = address
        if len(self._addresses) > REMEMBERED_MAX:
            del self._addresses[next(iter(self._addresses))]

    def joined(self, endpoint: str, docker_directory: str, container: str) -> None:
        """Record the container of an endpoint, if its address is known."""
        if endpoint in self._addresses:
            self._files[endpoint] = Path(docker_directory, "containers", container, "hosts")
        if len(self._files) > REMEMBERED_MAX:
            del self._files[next(iter(self._files))]

    async def repair(self, endpoint: str) -> None:
        """Repair the line of an endpoint, if Docker has written it in the wrong form."""
        file, address = self._files.get(endpoint), self._addresses.get(endpoint)
        if file and address:
            await self._change([file], lambda text: unmapped(text, endpoint, address))

    async def remove(self, endpoint: str, docker_directory: str) -> None:
        """Remove the repaired line of a deleted endpoint, whose address another container may get."""
        is_known = self._addresses.pop(endpoint, None) is not None
        if file := self._files.pop(endpoint, None):
            files = [file]
        elif is_known:
            return
        else:
            files = await asyncio.to_thread(lambda: list(Path(docker_directory, "containers").glob("*/hosts")))
        await self._change(files, lambda text: without_endpoint(text, endpoint))

    async def _change(self, files: list[Path], change: Callable[[str], str]) -> None:
        for error in await asyncio.to_thread(_change_all, files, change):
            self._log(LogLevel.WARNING, f"a container's own name may resolve to a wrong address: {error}")


def _change_all(files: list[Path], change: Callable[[str], str]) -> list[HostsError]:
    errors = []
    for file in files:
        try:
            change_file(str(file), file.parent.name, "hosts", change)
        except HostsError as error:
            # The container may have been removed, or have mounted a file of its own.
            if not isinstance(error.__cause__, FileNotFoundError):
                errors.append(error)
    return errors


def _comment(endpoint: str) -> str:
    return f"# weavenet endpoint {endpoint[:12]}\n"
