"""The HTTP routes that add and remove the addresses that this host dials, and remove peers from the network."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterable

from aiohttp import web

from adapters.agent.http.commands import Commands, answer
from adapters.agent.http.form import LIST_SIZE_MAX, read_form
from adapters.agent.part import AgentPart, Audience, Route, routes_for
from adapters.agent.requests import Requests
from adapters.shared.join_token import MISPLACED, resembles_token
from adapters.shared.peer_address import parse_target
from core.effects import Ok, Refusal
from core.events import Connect, Forget, Leave, Prime, RemovePeers

RESOLVE_TIMEOUT_S = 5.0
LOOKUPS_MAX = 4
"""Concurrent DNS lookups. They share asyncio's thread pool, which has at least five threads, with the dialler."""
CATCH_UP_TIMEOUT_S = 30.0
"""After half of this time, a newly started agent proceeds on its own if no peer has responded."""


class PeerRoutes(AgentPart):
    """The handlers of `/connect`, `/forget`, `/ring` and `/peer`."""

    def __init__(self, requests: Requests, is_catching_up: Callable[[], bool]) -> None:
        self._is_catching_up = is_catching_up
        self._requests = requests
        self._commands = Commands(requests)

    def routes(self) -> Iterable[Route]:
        """Return the routes, all of which require root."""
        return routes_for(
            Audience.ROOT,
            [
                ("POST", "/connect", self._connect),
                ("POST", "/forget", self._forget),
                ("GET", "/ring", self._prime),
                ("DELETE", "/peer", self._leave),
                ("DELETE", "/peer/{id}", self._remove_peers),
            ],
        )

    async def _connect(self, request: web.Request) -> web.Response:
        form = await read_form(request, size_max=LIST_SIZE_MAX)
        errors = await _check_targets(_without_tokens(form.values("peer")))
        problems = [reason for reason in errors.values() if reason]
        valid = tuple(peer for peer, reason in errors.items() if not reason)
        replace = form.value("replace") == "true"
        if replace and problems:
            problems.append("the targets were not changed")
        elif valid or replace:
            reply = await self._requests.command(Connect(valid, replace))
            if isinstance(reply, Refusal):
                problems.append(reply.why)
            elif problems:
                problems.append(f"the other peers were added: {', '.join(valid)}")
        return web.Response(status=400, text="\n".join(problems) + "\n") if problems else web.Response()

    async def _forget(self, request: web.Request) -> web.Response:
        """Remove targets. With `remark=true`, the response has a line for each peer that matched none."""
        form = await read_form(request, size_max=LIST_SIZE_MAX)
        reply = await self._requests.command(Forget(_without_tokens(form.values("peer"))))
        return answer(reply) if isinstance(reply, Refusal) or form.value("remark") == "true" else web.Response()

    async def _prime(self, _request: web.Request) -> web.Response:
        return await self._commands.carry_out(Prime())

    async def _leave(self, _request: web.Request) -> web.Response:
        reply = await self._when_caught_up(Leave())
        return answer(reply) if isinstance(reply, Refusal) else web.Response(status=204)

    async def _remove_peers(self, request: web.Request) -> web.Response:
        """Remove a peer, together with those named in `also`. With `force=true`, do not wait for all other peers."""
        names = _without_tokens((request.match_info["id"], *request.query.getall("also", [])))
        return answer(await self._when_caught_up(RemovePeers(names, request.query.get("force") == "true")))

    async def _when_caught_up(self, command: Leave | RemovePeers) -> Ok | Refusal:
        """Execute a command that the agent rejects until it has caught up with its peers, waiting for that if
        needed."""
        if self._is_catching_up():
            # After a timeout, the command's refusal reports the reason.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._requests.command(Prime()), CATCH_UP_TIMEOUT_S)
        return await self._requests.command(command)


def _without_tokens(peers: tuple[str, ...]) -> tuple[str, ...]:
    """Return the peers. Raises: HTTPBadRequest for a token, which must reach neither the status nor a recording."""
    if any(map(resembles_token, peers)):
        raise web.HTTPBadRequest(text=f"{MISPLACED}\n")
    return peers


async def _check_targets(targets: tuple[str, ...]) -> dict[str, str]:
    """Return for each target, in order, why it can never be dialled; empty when it can."""
    problems = dict.fromkeys(targets, "")
    unchecked = iter(tuple(problems))

    async def check() -> None:
        for target in unchecked:
            problems[target] = await _unresolvable(target)

    await asyncio.gather(*(check() for _ in range(LOOKUPS_MAX)))
    return problems


async def _unresolvable(target: str) -> str:
    """Return why a target cannot be dialled, or an empty string if it can."""
    try:
        host, port = parse_target(target)
        lookup = asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        async with asyncio.timeout(RESOLVE_TIMEOUT_S):
            await lookup
    except UnicodeError:
        # The IDNA codec raises this subclass of ValueError for labels that are empty or too long.
        return f'cannot find peer "{target}": not a valid host name'
    except ValueError as error:
        return str(error)
    except (OSError, TimeoutError) as error:
        return f'cannot find peer "{target}": {getattr(error, "strerror", None) or "DNS lookup timed out"}'
    return ""
