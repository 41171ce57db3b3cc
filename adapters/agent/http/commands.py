"""Sends commands from HTTP handlers to the agent's state machine, and converts its replies to HTTP responses.

The state machine is the replica (`core/replica.py`). The responses match Weave Net's.
"""

from aiohttp import web

from adapters.agent.requests import Requests
from core.effects import Ok, Refusal
from core.events import Command


class Commands:
    """Executes commands for the routes that change state."""

    def __init__(self, requests: Requests) -> None:
        self._requests = requests

    async def carry_out(self, command: Command, *, empty: bool = False) -> web.Response:
        """Execute a command and return the response; with `empty`, success is 204 No Content."""
        reply = await self._requests.command(command)
        return web.Response(status=204) if empty and isinstance(reply, Ok) else answer(reply)


def answer(reply: Ok | Refusal) -> web.Response:
    """Convert a reply of the replica to an HTTP response; a refusal is 400 Bad Request."""
    if isinstance(reply, Refusal):
        return web.Response(status=400, text=f"{reply.why}\n")
    return web.Response(text=reply.text)
