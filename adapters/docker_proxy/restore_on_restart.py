"""Restores the addresses and DNS names that `weave attach` and `weave dns-add` gave a container, when it restarts.

`attacher.py` calls this module after every container start, once the container has the addresses that it was created
with.
"""

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable

from adapters.shared.agent_client import Agent, NotRunning, SavedAttachment
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.sandbox import namespace_of
from adapters.shared.docker.workload import workload_form
from adapters.shared.http_client import RequestError
from core.log_level import LogLevel, WriteLog

PREVIOUS_ADDRESS_WAIT_S = 3.0
"""How long to wait for the previous address before allocating another one in its subnet."""


class Restorer:
    """Reapplies the attachment that the agent has saved for a container."""

    def __init__(self, agent: Agent, pid_of: Callable[[str], Awaitable[int]], log: WriteLog) -> None:
        """`pid_of` returns the init PID for a container ID; 0 if the container is not running."""
        self._agent = agent
        self._pid_of = pid_of
        self._log = log

    async def restore(self, inspected: DockerContainer) -> None:
        """Restore whatever a running container is missing. Raises: RequestError."""
        container = inspected.id
        saved = await self._agent.kept(container, namespace_of(inspected))
        if saved is None:
            return
        for cidr in saved.addresses:
            # If the address has been reassigned, fall back to another one in its subnet.
            problem = await self._try_attach(inspected, cidr, saved)
            subnet = f"net:{ipaddress.ip_interface(cidr).network}"
            has_other = bool(problem) and not await self._try_attach(inspected, subnet, saved)
            if problem and await self._pid_of(container) != inspected.state.pid:
                return
            if problem:
                instead = ", so it has a new address" if has_other else ""
                text = f"cannot restore {cidr} from 'weave attach' to container {container[:12]}{instead}"
                self._log(LogLevel.WARNING, f"{text}: {problem}")
        docker_addresses = [
            ip for network in inspected.networks.values() for ip in (network.address, network.ipv6_address)
        ]
        await self._agent.names_back(container, [address for address in docker_addresses if address])

    async def _try_attach(self, inspected: DockerContainer, address: str, saved: SavedAttachment) -> str:
        """Attach with an address; return the error, or an empty string on success. Raises: NotRunning."""
        try:
            async with asyncio.timeout(PREVIOUS_ADDRESS_WAIT_S):
                await self._agent.attach(
                    inspected.id,
                    namespace_of(inspected),
                    [address],
                    multicast=saved.multicast,
                    mac=saved.mac,
                    is_by_hand=True,
                    workload=workload_form(inspected),
                )
        except NotRunning:
            raise
        except TimeoutError:
            return f"timed out waiting for {address}"
        except RequestError as error:
            return str(error)
        return ""
