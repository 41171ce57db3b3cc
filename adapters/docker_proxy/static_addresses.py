"""Tracks the static addresses (`WEAVE_CIDR` or `--ip`) of all Docker containers, including stopped ones.

The proxy reports them to the agent, which then avoids allocating them to other containers unless it has no other
address. The list is cached in a file, because at boot Docker starts containers before its API can be queried.
"""

import asyncio
import ipaddress
import json
from collections.abc import Iterable, Iterator
from pathlib import Path

from adapters.docker_proxy.rewrite_create import wanted_addresses
from adapters.shared.atomic_file import atomic_write
from adapters.shared.docker.client import Docker, Missing
from adapters.shared.docker.container import DockerContainer
from core.log_level import LogLevel, WriteLog

NAMED_MAX = 4_096
"""The maximum number of addresses reported to the agent: four for each bridge port."""


class StaticAddresses:
    """The static addresses of one daemon's containers."""

    def __init__(self, docker: Docker, path: Path, log: WriteLog) -> None:
        self._docker = docker
        self._path = path
        self._log = log
        self._by_container: dict[str, list[str]] = {}
        try:
            self._by_container = {name: list(bare(texts)) for name, texts in json.loads(path.read_bytes()).items()}
        except FileNotFoundError:
            pass
        except (OSError, ValueError, AttributeError, TypeError) as error:
            log(LogLevel.WARNING, f"cannot read {path}, so static addresses are unknown until Docker responds: {error}")

    def all(self) -> list[str]:
        """Return the addresses, without prefix lengths."""
        return [address for addresses in self._by_container.values() for address in addresses][:NAMED_MAX]

    async def read(self, container: str = "") -> bool:
        """Refresh one container, or all; return whether anything has changed. Raises: DockerError."""
        containers = [container] if container else dict.fromkeys((*await self._docker.existing(), *self._by_container))
        current = dict(zip(containers, await asyncio.gather(*map(self._inspect, containers)), strict=True))
        merged = {name: addresses for name, addresses in {**self._by_container, **current}.items() if addresses}
        if merged == self._by_container:
            return False
        self._by_container = merged
        try:
            atomic_write(self._path, json.dumps(merged).encode())
        except OSError as error:
            self._log(
                LogLevel.WARNING, f"{self._path}: {error.strerror}; static addresses may be reassigned after a reboot"
            )
        return True

    async def _inspect(self, container: str) -> list[str]:
        try:
            return list(bare(_requested_by(await self._docker.container(container))))
        except Missing:
            return []


def bare(args: Iterable[str]) -> Iterator[str]:
    """Yield the explicit addresses among `weave attach` arguments, without their prefix lengths."""
    for arg in args:
        try:
            yield str(ipaddress.ip_interface(arg.removeprefix("ip:")).ip)
        except ValueError:
            # This is a subnet, or an error that is reported when the container starts.
            continue


def _requested_by(inspected: DockerContainer) -> Iterator[str]:
    yield from wanted_addresses(inspected.network_mode, inspected.env, by_default=False) or ()
    yield from (network.static_address for network in inspected.networks.values())
