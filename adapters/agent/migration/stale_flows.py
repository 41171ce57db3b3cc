"""Makes Weave Net's routers (its daemons) flush their stale Open vSwitch flows after a host has been migrated.

For about two seconds after the migrated host's router stops, the other routers have no route to it, but still map its
containers' MAC addresses to it. A frame for one of those addresses then installs a drop flow. That flow never expires
while it has traffic, even when the address is reachable again through the migration gateway, the extra router that
forwards traffic between Weave Net and weavenet.

Only a topology change flushes the flows of all routers, and their API cannot cause one. The agent on the gateway's host
therefore connects to the gateway as a Weave Net peer, and disconnects again.

Source: `relay` and `NewNetworkRouter` in Weave Net's `router/network_router.go`.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Sized
from pathlib import Path

from adapters.agent.migration.gateway import gateway_process
from adapters.agent.part import AgentPart
from adapters.shared.password import VARIABLE
from adapters.shared.weave_net.api import TIMEOUT_S, RouterApi
from adapters.shared.weave_net.handshake import join_and_leave
from adapters.shared.weave_net.router_options import RouterOptions
from core.log_level import LogLevel, WriteLog

INTERVAL_S = 0.55
"""A router broadcasts a topology change one second after it has happened, together with those that follow."""
ROUNDS = 15
"""A flush helps only once a router has forgotten the stopped one, which cannot be observed from here."""

RunIn = Callable[[str, Callable[[], socket.socket]], socket.socket]
"""See `datapath.netns.run_in`."""


class StaleFlows(AgentPart):
    """Causes topology changes for a few seconds after the agent has started, and after each new peer."""

    def __init__(self, gateway: Path, peers: Callable[[], Sized], run_in: RunIn, log: WriteLog) -> None:
        """`gateway` is the socket of the gateway's API, and `peers` returns all peers that the agent knows."""
        self._gateway = gateway
        self._peers = peers
        self._run_in = run_in
        self._log = log

    async def run(self) -> None:
        """Run until `weave import --finish` has removed the gateway's directory."""
        known, rounds = 0, ROUNDS
        while self._gateway.parent.exists():
            if (count := len(self._peers())) != known:
                known, rounds = count, ROUNDS
            if rounds:
                rounds -= 1
                try:
                    await asyncio.to_thread(self._change_topology)
                except OSError as error:
                    # At boot, the gateway starts after the agent.
                    level = LogLevel.DEBUG if rounds else LogLevel.WARNING
                    self._log(level, f"migration gateway: cannot flush the flows of Weave Net's routers: {error}")
            await asyncio.sleep(INTERVAL_S)

    def _change_topology(self) -> None:
        """Raises: OSError."""
        process = gateway_process(RouterApi(f"unix://{self._gateway}"))
        options = RouterOptions(os.fsdecode((process / "cmdline").read_bytes()).split("\0")[1:-1])
        environment = dict(item.partition(b"=")[::2] for item in (process / "environ").read_bytes().split(b"\0"))
        with self._run_in(str(process / "ns/net"), socket.socket) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.connect(("127.0.0.1", int(options.value("port"))))
            join_and_leave(connection, environment.get(VARIABLE.encode(), b""))
