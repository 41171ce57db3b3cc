"""Knows which addresses Docker's containers ask for by `WEAVE_CIDR` or `--ip`, whether they run or not.

The agent gives these to others last. They are also kept in a file, because at boot Docker starts containers before it
answers any question.
"""

from __future__ import annotations

import asyncio
import ipaddress
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from adapters.docker_proxy.create import wanted_addresses
from adapters.shared.docker.client import Docker, Missing
from core.log_level import LogLevel, WriteLog

NAMED_MAX = 4_096
"""Addresses that the agent is told: four for each port of a bridge."""


class StaticAddresses:
    """The addresses in the settings of one daemon's containers."""

    def __init__(self, docker: Docker, path: Path, note: WriteLog) -> None:
        self._docker = docker
        self._path = path
        self._note = note
        self._by_container: dict[str, list[str]] = {}
        try:
            self._by_container = {name: list(bare(texts)) for name, texts in json.loads(path.read_bytes()).items()}
        except FileNotFoundError:
            pass
        except (OSError, ValueError, AttributeError, TypeError) as error:
            note(
                LogLevel.WARNING, f"cannot read {path}, so static addresses are unknown until Docker responds: {error}"
            )

    def all(self) -> list[str]:
        """Return the bare addresses."""
        return [address for named in self._by_container.values() for address in named][:NAMED_MAX]

    async def read(self, container: str = "") -> bool:
        """Ask Docker about a container, or about all; return whether anything has changed. Raises: DockerError."""
        containers = [container] if container else dict.fromkeys((*await self._docker.existing(), *self._by_container))
        found = dict(zip(containers, await asyncio.gather(*map(self._ask, containers)), strict=True))
        known = {name: named for name, named in {**self._by_container, **found}.items() if named}
        if known == self._by_container:
            return False
        self._by_container = known
        try:
            self._path.with_suffix(".new").write_text(json.dumps(known))
            self._path.with_suffix(".new").replace(self._path)
        except OSError as error:
            self._note(
                LogLevel.WARNING, f"{self._path}: {error.strerror}; static addresses may be reassigned after a reboot"
            )
        return True

    async def _ask(self, container: str) -> list[str]:
        try:
            return list(bare(_asked_by(await self._docker.container(container))))
        except Missing:
            return []


def bare(words: Iterable[str]) -> Iterator[str]:
    """Yield the particular addresses among words of `weave attach`, without their prefix lengths."""
    for word in words:
        try:
            yield str(ipaddress.ip_interface(word.removeprefix("ip:")).ip)
        except ValueError:
            # A subnet, or a mistake that the container's start reports.
            continue


def _asked_by(found: Mapping[str, Any]) -> Iterator[str]:
    mode = str(found["HostConfig"].get("NetworkMode") or "")
    yield from wanted_addresses(mode, found["Config"].get("Env") or (), by_default=False) or ()
    for network in ((found.get("NetworkSettings") or {}).get("Networks") or {}).values():
        yield str((network.get("IPAMConfig") or {}).get("IPv4Address") or "")
