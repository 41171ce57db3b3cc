"""Sends requests to the agent of this host through its control socket (`adapters/agent/http/`).

Commands use `ask`, which blocks. Daemons use an `Agent`, which does not: the Docker proxy, and the plugin for Docker's
networks. Each command loads this module, so it imports asyncio and json only in the functions that need them.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from adapters.shared.http_client import connected, exchange, exchange_async
from adapters.shared.http_message import BAD, NOT_FOUND, Answer, RequestError, quoted

if TYPE_CHECKING:
    from pathlib import Path

    from core.ipam.obstacles import Obstacle

IFNAME = "ethwe"
"""Name of the interface in a container. Docker appends a number to it on its own networks."""
VERSION, VERSION_IN_REPORT = "/version", "/report?format=%7B%7B.Version%7D%7D"
WITH_FALLBACK = (VERSION, VERSION_IN_REPORT, "/peers", "/waiting")
"""Routes whose absence is not explained, because the caller falls back to the report."""
UNKNOWN_ROUTE = ("404: Not Found", "405: Method Not Allowed")
"""What aiohttp answers by itself."""
AWAY = 503
AWAY_POLL_S = 0.1
RESTART_WAIT_S = 15.0
"""How long a command waits for an agent that is just starting."""
FORM = "application/x-www-form-urlencoded"


class AgentError(RequestError):
    """The agent refused a request, or did not answer."""


class NotRunning(AgentError):
    """There is no agent to talk to."""

    def __init__(self, message: str) -> None:
        super().__init__(AWAY, message)


class PermissionDenied(NotRunning):
    """There may be an agent, but this user may not talk to it."""


class Refused(AgentError):
    """The agent refused; the text is its own."""


class RouteNotFound(Refused):
    """The agent does not know that path."""


class AgentTimeouts(NamedTuple):
    """How long a daemon waits for the agent, in seconds."""

    away_s: float
    """While there is no agent, because it is replaced or started again."""
    answer_s: float
    address_s: float | None
    """For an address or an interface, which other hosts may have to agree to; None for no limit."""


class Lease(NamedTuple):
    """An address that is assigned to a holder without an interface."""

    holder: str
    """The name under which it was assigned."""
    address: str
    """Without prefix length."""
    since_s: float
    """When it was assigned, on the wall clock."""


class SavedAttachment(NamedTuple):
    """Addresses and names that `weave attach` and `dns-add` gave a container before its last end."""

    mac: str
    """Of its interface; empty for one that the agent makes."""
    multicast: bool
    """Multicast goes by the network."""
    addresses: tuple[str, ...]
    """CIDRs; none if there are only names."""


def ask(
    path: Path | str, method: str, what: str, form: Sequence[tuple[str, str]] = (), *, timeout_s: float | None = None
) -> str:
    """Return the agent's response. Without a timeout, only Control-C ends the wait.

    An agent that is just starting is waited for, unless the timeout is shorter than that wait, or the request is to
    stop it. Raises: NotRunning, PermissionDenied, Refused, RouteNotFound.
    """
    try:
        return _ask_once(path, method, what, form, timeout_s)
    except NotRunning as error:
        # A request that changes something is repeated only if it cannot have arrived.
        repeatable = (FileNotFoundError, ConnectionRefusedError, *([ConnectionError] if method == "GET" else []))
        is_patient = what != "/stop" and (timeout_s is None or timeout_s >= RESTART_WAIT_S)
        if not is_patient or not isinstance(error.__cause__, repeatable):
            raise
        from pathlib import Path

        from adapters.shared.agent_restart import wait_for_start

        if not wait_for_start(Path(path), RESTART_WAIT_S):
            raise
    return _ask_once(path, method, what, form, timeout_s)


def fetch_version(path: Path | str, *, timeout_s: float | None = None) -> str:
    """Return the version of the agent. Raises: AgentError."""
    try:
        return ask(path, "GET", VERSION, timeout_s=timeout_s)
    except RouteNotFound:
        return ask(path, "GET", VERSION_IN_REPORT, timeout_s=timeout_s)


def _ask_once(
    path: Path | str, method: str, what: str, form: Sequence[tuple[str, str]], timeout_s: float | None
) -> str:
    try:
        return _text_of(exchange(f"unix://{path}", method, what, *_body_of(form), timeout_s=timeout_s))
    except Refused as error:
        why = _why_too_old(path) if str(error) in UNKNOWN_ROUTE and what not in WITH_FALLBACK else ""
        if why:
            raise RouteNotFound(NOT_FOUND, why) from error
        raise
    except PermissionError as error:
        raise PermissionDenied(f"weave must be run as 'root': {path} is for root only") from error
    except OSError as error:
        if not os.path.exists(path) or isinstance(error, ConnectionRefusedError) or _has_ended(path, error):
            raise NotRunning("weave is not running. Have you launched it?") from error
        raise NotRunning(f"cannot reach the weave agent at {path}: {error}") from error


class Agent:
    """The agent of this host, as daemons ask it. While it is away, requests wait for the next one.

    A request may be sent twice, which does no harm: the answer to the first would have been the same. Each method
    raises `AgentError`. A cancelled request closes its connection, and the agent then cancels it, too.
    """

    def __init__(self, path: str, patience: AgentTimeouts) -> None:
        """`path` is the control socket of the agent."""
        self._address = f"unix://{path}"
        self._patience = patience

    # Addresses.

    async def allocate(self, holder: str, subnet: str = "") -> tuple[str, ...]:
        """Return the holder's addresses in a subnet, or in the default ones if that is empty, as CIDRs."""
        path = f"/ip/{quoted(holder)}/{subnet}" if subnet else f"/ip/{quoted(holder)}"
        return tuple((await self._ask("POST", path, needs_address=True)).split())

    async def claim(self, holder: str, cidr: str) -> None:
        """Assign a given address."""
        await self._ask("PUT", f"/ip/{holder}/{cidr}", needs_address=True)

    async def free(self, holder: str, address: str = "") -> None:
        """Free an address of a holder, or all that it has."""
        await self._ask("DELETE", f"/ip/{holder}/{address}" if address else f"/ip/{holder}")

    async def leases(self) -> tuple[Lease, ...]:
        """Return all addresses of holders without an interface."""
        import json

        return tuple(
            Lease(str(entry["Ident"]), str(cidr).partition("/")[0], int(entry["SinceMS"]) / 1000)
            for entry in json.loads(await self._ask("GET", "/ipam/idle"))
            for cidr in entry["CIDRs"]
        )

    async def docker_seen(self, named: Iterable[str], *, is_answering: bool) -> None:
        """Say whether Docker answers, and which bare addresses its containers ask for."""
        await self._ask("POST", "/ipam/docker", [("answering", _flag(is_answering)), ("named", " ".join(named))])

    async def alarms(self) -> list[str]:
        """Return the alarms that `weave status` shows."""
        return await self._excerpt("/alarms", "Alarms")

    async def why_waiting(self, holder: str) -> tuple[Obstacle, str]:
        """Return what a holder waits for, and that in words; both are empty if it does not wait."""
        from core.ipam.obstacles import obstacle_of

        reasons = await self._excerpt("/waiting", "PendingReasons")
        item = next((item for item in reasons if item["Ident"] == holder), {"Why": ""})
        return obstacle_of(item.get("Obstacle"), str(item["Why"])), str(item["Why"])

    # Containers.

    async def attach(
        self,
        container: str,
        netns: str,
        addresses: Iterable[str],
        *,
        multicast: bool,
        mac: str = "",
        names: Iterable[str] = (),
        is_by_hand: bool = False,
        workload: Iterable[tuple[str, str]] = (),
    ) -> str:
        """Connect a container to the network; return its addresses.

        `netns` is empty for an interface that Docker will move into the container. `is_by_hand`: this repeats a
        `weave attach`. `workload` says what policies have to know, see `adapters.shared.docker.workload`.
        """
        form = [("container", container), ("ifname", IFNAME), ("netns", netns), ("mac", mac)]
        form += [("multicast", _flag(multicast)), ("hand", _flag(is_by_hand))]
        form += [*(("address", address) for address in addresses), *(("name", name) for name in names), *workload]
        return await self._ask("POST", "/attach", form, needs_address=True)

    async def label(self, containers: Iterable[str], workload: Iterable[tuple[str, str]]) -> None:
        """Publish what policies have to know of containers, as far as they are on the network."""
        try:
            await self._ask("POST", "/labels", [*(("container", one) for one in containers), *workload])
        except RouteNotFound:
            # An agent of 0.1.0 has no policies.
            return

    async def gone(self, container: str, *, is_removed: bool = False) -> None:
        """Report that a container has ended. `is_removed`: it never comes back."""
        await self._ask("POST", "/container-gone", [("container", container), ("removed", _flag(is_removed))])

    async def attached(self) -> dict[str, tuple[str, ...]]:
        """Return the containers on the network, each with its MAC and its CIDRs."""
        lines = (line.split() for line in (await self._ask("GET", "/ps")).splitlines())
        return {name: tuple(rest) for name, *rest in lines}

    async def holders(self) -> tuple[str, ...]:
        """Return all on this host that have an interface, an address or a name."""
        return tuple((await self._ask("GET", "/holders")).splitlines())

    async def kept(self, container: str, netns: str) -> SavedAttachment | None:
        """Return what a container has not got back of what people gave it; None for nothing."""
        try:
            words = (await self._ask("GET", f"/kept/{quoted(container)}?netns={quoted(netns)}")).split()
        except RouteNotFound:
            # An agent of 0.1.0 keeps nothing.
            return None
        if not words:
            return None
        mac, multicast, *addresses = words
        return SavedAttachment("" if mac == "-" else mac, multicast == "true", tuple(addresses))

    # Names.

    async def names_back(self, container: str, addresses: Iterable[str]) -> None:
        """Let a container have the names that people gave it; `addresses` are Docker's own."""
        await self._ask("POST", f"/kept/{quoted(container)}", [("address", address) for address in addresses])

    async def name(self, container: str, names: Iterable[str]) -> None:
        """Have a container's interfaces answer to these names only, and to those given by hand."""
        await self._ask("POST", f"/names/{quoted(container)}", [("name", name) for name in names])

    async def name_server(self) -> str:
        """Return where attached containers reach the name server; empty if there is none."""
        try:
            return (await self._ask("GET", "/dns-address-attached")).strip()
        except RouteNotFound:
            return ""

    async def wait_for_dns(self) -> None:
        """Wait until the DNS server answers queries. The agent limits the wait; an older one does not wait at all."""
        try:
            await self._ask("GET", "/dns-ready", needs_address=True)
        except RouteNotFound:
            return

    async def connect(self, peer: str) -> None:
        """Connect to another host."""
        await self._ask("POST", "/connect", [("peer", peer)])

    async def _excerpt(self, route: str, field: str) -> list[Any]:  # JSON of any kind
        """Return a list from an excerpt of the report (`agent_queries.py`); an older agent sends the whole report."""
        import json

        try:
            text = await self._ask("GET", route)
        except RouteNotFound:
            text = await self._ask("GET", "/report")
        try:
            return list(json.loads(text)["Weavenet"][field] or ())
        except (ValueError, LookupError, TypeError) as error:
            raise AgentError(0, f"the agent's response to {route} has no {field}") from error

    async def _ask(
        self, method: str, path: str, form: Sequence[tuple[str, str]] = (), *, needs_address: bool = False
    ) -> str:
        import asyncio
        import time

        limit_s = self._patience.address_s if needs_address else self._patience.answer_s
        away_since_s = 0.0
        while True:
            try:
                return _text_of(await exchange_async(self._address, method, path, *_body_of(form), timeout_s=limit_s))
            except TimeoutError as error:
                text = f"the weave agent did not respond within {limit_s:g} s"
                raise AgentError(AWAY, f"{text}; see 'weave status ipam' for pending requests") from error
            except OSError as error:
                away_since_s = away_since_s or time.monotonic()
                if time.monotonic() - away_since_s >= self._patience.away_s:
                    raise NotRunning(self._why_away()) from error
            await asyncio.sleep(AWAY_POLL_S)

    def _why_away(self) -> str:
        if not self._patience.away_s:
            return "the weave agent is not running; start it with 'weave launch'"
        away = f"the weave agent has been unreachable for {self._patience.away_s:g} s"
        return f"{away}: see 'weave status', or start it with 'weave launch'"


def _body_of(form: Sequence[tuple[str, str]]) -> tuple[bytes, str]:
    """Return the body of a request and its media type."""
    fields = "&".join(f"{quoted(name)}={quoted(value)}" for name, value in form)
    return fields.replace("%20", "+").encode("ascii"), FORM if form else ""


def _text_of(answer: Answer) -> str:
    """Return the text of a good answer. Raises: Refused, RouteNotFound."""
    status, body = answer
    text = body.decode("utf-8", "replace")
    if status < BAD:
        return text
    if status == NOT_FOUND:
        raise RouteNotFound(status, text.strip() or "not found")
    raise Refused(status, text.strip())


def _why_too_old(path: Path | str) -> str:
    """Say that the agent is of another version than the one that is installed; empty if that is not known."""
    from core.version import VERSION

    try:
        there = fetch_version(path, timeout_s=5)
    except AgentError:
        return ""
    return "" if there == VERSION else f"the agent is still {there}: run 'weave upgrade' to replace it with {VERSION}"


def _has_ended(path: Path | str, error: OSError) -> bool:
    """Say whether the agent has ended while a request waited for it."""
    if isinstance(error, ConnectionResetError):
        try:
            connected(f"unix://{path}").close()
        except OSError as later:
            return isinstance(later, ConnectionRefusedError)
    return False


def _flag(value: bool) -> str:
    return "true" if value else "false"
