"""Restores what `weave attach` and `weave dns-add` gave a container before its last end.

The attacher calls it whenever a container has started, once it has the addresses that it was created with.
"""

from __future__ import annotations

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from adapters.shared.agent_client import Agent, NotRunning, SavedAttachment
from adapters.shared.docker.sandbox import namespace_of
from adapters.shared.docker.workload import workload_form
from adapters.shared.http_client import RequestError
from core.log_level import LogLevel, WriteLog

PATIENCE_S = 3.0
"""For an address that is to be had again; then another one of its subnet does."""


class Restorer:
    """Asks the agent what it has kept of a container."""

    def __init__(self, agent: Agent, pid_of: Callable[[str], Awaitable[int]], note: WriteLog) -> None:
        """`pid_of` returns the first process of a container, given by its id; 0 if it does not run."""
        self._agent = agent
        self._pid_of = pid_of
        self._note = note

    async def restore(self, found: Mapping[str, Any]) -> None:
        """Give a running container back what is missing; `found` is its description. Raises: RequestError."""
        container = str(found["Id"])
        kept = await self._agent.kept(container, namespace_of(found))
        if kept is None:
            return
        for cidr in kept.addresses:
            # If somebody else has the address by now, another one of its subnet does.
            problem = await self._try_to_give(found, cidr, kept)
            subnet = f"net:{ipaddress.ip_interface(cidr).network}"
            has_other = bool(problem) and not await self._try_to_give(found, subnet, kept)
            if problem and await self._pid_of(container) != int(found["State"]["Pid"]):
                return
            if problem:
                instead = ", so it has a new address" if has_other else ""
                text = f"cannot restore {cidr} from 'weave attach' to container {container[:12]}{instead}"
                self._note(LogLevel.WARNING, f"{text}: {problem}")
        networks = (found.get("NetworkSettings") or {}).get("Networks") or {}
        own = [network.get(name) for network in networks.values() for name in ("IPAddress", "GlobalIPv6Address")]
        await self._agent.names_back(container, [address for address in own if address])

    async def _try_to_give(self, found: Mapping[str, Any], address: str, kept: SavedAttachment) -> str:
        """Return why a container cannot have an address again; empty if it has it. Raises: NotRunning."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                await self._agent.attach(
                    str(found["Id"]),
                    namespace_of(found),
                    [address],
                    multicast=kept.multicast,
                    mac=kept.mac,
                    is_by_hand=True,
                    workload=workload_form(found),
                )
        except NotRunning:
            raise
        except TimeoutError:
            return f"timed out waiting for {address}"
        except RequestError as error:
            return str(error)
        return ""
