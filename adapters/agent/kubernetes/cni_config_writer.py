"""Writes the CNI network configuration once the node is ready for pods.

Without the configuration file, the container runtime reports that its network is not ready, and the node stays
NotReady. The agent writes the file when two conditions hold:

- The agent can allocate addresses.
- The node itself has an overlay address. Otherwise a node that has no pods yet could not forward service traffic, and
  an API server on that node could not reach any pod.

The file stays in place when the agent exits, so the runtime waits for an agent that is restarting.
"""

import asyncio
from collections.abc import Awaitable, Callable

from adapters.agent.kubernetes.node_agent import SubmitCommand
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.cni.install import InstallError
from adapters.agent.runtimes.cni.request import REFUSED, CniError
from adapters.agent.runtimes.connector import Connector
from core.effects import Refusal
from core.events import Prime
from core.log_level import LogLevel, WriteLog

RETRY_S = 5.0


class NetworkConfigWriter(AgentPart):
    """Writes the runtime's network configuration when pods can be attached."""

    def __init__(
        self,
        submit: SubmitCommand,
        connector: Connector,
        address: str,
        offer: Callable[[], Awaitable[None]],
        log: WriteLog,
    ) -> None:
        """`address` is the host's required overlay address; empty for any.

        `offer` writes the configuration, or raises InstallError. `log` logs a message, given its level and text.
        """
        self._offer = offer
        self._submit = submit
        self._connector = connector
        self._address = address
        self._log = log

    async def run(self) -> None:
        """Retry until the configuration is written."""
        while True:
            reply = await self._submit(Prime())
            try:
                if not isinstance(reply, Refusal):
                    await self._connector.expose(self._address)
                    await self._offer()
                    return
                why = reply.why
            except InstallError as error:
                why = str(error)
            except CniError as error:
                why = str(error)
                if self._address and error.code == REFUSED:
                    self._log(LogLevel.ERROR, f"this host cannot have {self._address} in the network: {why}")
                    self._address = ""
                    continue
            self._log(LogLevel.WARNING, f"this node is not ready for pods yet: {why}")
            await asyncio.sleep(RETRY_S)
