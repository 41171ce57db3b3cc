"""Implements the CNI commands: ADD, DEL, CHECK, STATUS, GC and VERSION.

Runtimes execute `weave-net`, a thin binary (`binary/`) that forwards each invocation to the agent's Unix socket and
prints what `CniPlugin.answer` returns. `Connector` does the attaching and detaching.

Requests for the same interface are serialised. Source: CNI specification 1.1.0, section 3.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

from aiohttp import web

from adapters.agent.part import AgentPart, Audience, Route
from adapters.agent.runtimes.attachment_reader import AttachmentReader
from adapters.agent.runtimes.cni.configuration import (
    has_static_addresses,
    ignored_route_fields,
    part,
    podman_names,
    wanted,
)
from adapters.agent.runtimes.cni.install import InstallError, mark_ready
from adapters.agent.runtimes.cni.request import (
    BAD_CONFIGURATION,
    BAD_VARIABLE,
    DIFFERS,
    INCOMPATIBLE,
    NAME,
    NOT_AVAILABLE,
    REFUSED,
    TRY_AGAIN,
    Call,
    CniError,
    parse,
    response,
)
from adapters.agent.runtimes.cni.versions import FIRST_WITH, NEWEST, SUPPORTED, error_text, is_known, result_text
from adapters.agent.runtimes.connector import Connector, SubmitRequest
from core.effects import Refusal
from core.events import CommandReceived, Prime, SetWorkload
from core.kernel.plan import AttachmentId
from core.log_level import LogLevel, WriteLog
from core.types import address_of, address_text, cidr_of

STATUS_TIMEOUT_S = 2.0
"""How long STATUS waits for the initial IPAM consensus. Once that is reached, STATUS responds immediately."""
FindMissing = Callable[[str, str, Sequence[str], Sequence[tuple[str, str]]], tuple[str, ...]]
"""See `datapath.checks.cni_result.missing`."""


class Pods(Protocol):
    """Looks up the pods of this node."""

    async def workload(self, namespace: str, name: str, uid: str) -> SetWorkload:
        """Return a pod's identity for network policies, without the container ID. Raises: Exception."""


class CniPlugin(AgentPart):
    """The agent's side of the CNI plugin."""

    def __init__(
        self,
        state: AttachmentReader,
        submit: SubmitRequest,
        connector: Connector,
        pods: Pods | None,
        log: WriteLog,
        *,
        find_missing: FindMissing,
    ) -> None:
        """`pods` is set only on a Kubernetes node."""
        self._state = state
        self._submit = submit
        self._connector = connector
        self._pods = pods
        self._log = log
        self._find_missing = find_missing

    def routes(self) -> Iterable[Route]:
        """Return the route to which the plugin binary posts."""
        return (Route("POST", "/cni", self.serve, Audience.ROOT),)

    async def serve(self, request: web.Request) -> web.Response:
        """Handle a request from the plugin binary."""
        return response(*await self.answer(await request.read()))

    async def answer(self, body: bytes) -> tuple[bool, dict[str, Any] | None]:
        """Return whether an invocation succeeded, and the JSON for the plugin to print; None for no output."""
        version = NEWEST
        try:
            call = parse(body)
            version = call.version
            command = _COMMANDS.get(call.command)
            if command is None:
                raise CniError(BAD_VARIABLE, f"unknown CNI_COMMAND {call.command[:64]!r}")
            if not is_known(call.command, version):
                since = FIRST_WITH[call.command]
                raise CniError(INCOMPATIBLE, f"{call.command} requires CNI version {since} or later, not {version}")
            if call.command != "VERSION" and not NAME.fullmatch(call.network):
                raise CniError(
                    BAD_CONFIGURATION,
                    f"invalid network name {call.network[:64]!r}; set 'name' in the network configuration",
                )
            return True, await command(self, call)
        except CniError as error:
            return False, error_text(error.code, str(error), version)

    async def _add(self, call: Call) -> dict[str, Any]:
        config, attachment, netns = self._state.config, (call.container, call.ifname), call.netns
        requested, previous_result = wanted(call, config.bridge, config.subnets), part(call.config, "prevResult")
        requested = replace(requested, names=podman_names(call, config.domain))
        if ignored := ignored_route_fields(call):
            text = f"ignoring {', '.join(ignored):.200} in ipam.routes of the CNI network {call.network}"
            self._log(LogLevel.WARNING, f"{text}: only dst and gw are supported; a chained plugin can set the others")
        # Validate this before anything is attached.
        part(previous_result, "dns")
        async with self._connector.turns.at(*attachment):
            present = self._state.attachment(attachment)
            if present is not None and present.netns == netns:
                raise CniError(REFUSED, f"{call.container} already has an interface {call.ifname}")
            try:
                pod = partial(self._workload, call)
                result = await self._connector.connect(attachment, netns, call.network, requested, pod)
            except BaseException:
                await self._connector.undo(attachment)
                raise
        return result_text(result, call.version, previous_result)

    async def _workload(self, call: Call) -> SetWorkload | None:
        """Return a container's identity for network policies; None if it is not a pod. Raises: CniError."""
        namespace, name, uid = (call.arguments.get(f"K8S_POD_{what}", "") for what in ("NAMESPACE", "NAME", "UID"))
        # Podman passes its container name as the pod name, without a namespace.
        if self._pods is None or not name or not namespace:
            return None
        try:
            return await self._pods.workload(namespace, name, uid)
        except Exception as error:
            # Fail closed on any error: policies select by label, so a pod must not be attached without its labels.
            raise CniError(TRY_AGAIN, str(error)) from error

    async def _delete(self, call: Call) -> None:
        await self._connector.remove((call.container, call.ifname), is_chosen=has_static_addresses(call))

    async def _check(self, call: Call) -> None:
        attachment, netns = (call.container, call.ifname), call.netns
        previous_addresses, previous_routes = _expected_by(call.config.get("prevResult"), call.ifname, netns)
        async with self._connector.turns.at(*attachment):
            record = self._state.attachment(attachment)
            if record is None or record.netns != netns:
                raise CniError(
                    DIFFERS, f"{call.container} has no weave interface {call.ifname}; remove and add it again"
                )
            missing = [cidr for cidr in previous_addresses if cidr not in record.addresses]
            if missing:
                raise CniError(
                    DIFFERS, f"{call.ifname} of {call.container} has {' '.join(record.addresses)}, not {missing[0]}"
                )
            try:
                difference = await self._state.lacks(attachment)
                absent = await asyncio.to_thread(
                    self._find_missing, netns, call.ifname, previous_addresses, previous_routes
                )
            except OSError as error:
                raise CniError(TRY_AGAIN, f"cannot read {call.ifname} of {call.container}: {error}") from error
        if absent and not difference:
            raise CniError(DIFFERS, f"{call.container} lacks {', '.join(absent)}; remove and add it again")
        if difference:
            raise CniError(
                DIFFERS,
                f"{call.ifname} of {call.container} is incomplete: {difference}; weave repairs this automatically",
            )

    async def _status(self, _call: Call) -> None:
        try:
            async with asyncio.timeout(STATUS_TIMEOUT_S):
                reply = await self._submit(lambda number: CommandReceived(number, Prime()))
        except TimeoutError:
            reply = Refusal("the peers have not yet agreed on how to divide the IP range; see 'weave status ipam'")
        if isinstance(reply, Refusal):
            raise CniError(NOT_AVAILABLE, reply.why)
        # If the marker cannot be written, the plugin binary queries the agent again next time.
        with contextlib.suppress(InstallError):
            mark_ready(self._state.runtime)

    async def _collect(self, call: Call) -> None:
        valid = dict.fromkeys(_valid(call))
        failure: CniError | None = None
        for attachment in tuple(self._state.created_in(call.network)):
            # The Kubernetes runtime lists only its pods, but Podman and others may use the same network.
            if attachment not in valid and (self._pods is None or self._state.is_pod(attachment[0])):
                try:
                    await self._connector.remove(attachment, is_chosen=False)
                    text = f"removed {attachment[1]} of {attachment[0]}, which the container runtime no longer lists"
                    self._log(LogLevel.INFO, text)
                except CniError as error:
                    # The specification requires GC to remove as much as possible despite errors.
                    failure = failure or error
        if failure is not None:
            raise failure

    async def _version(self, call: Call) -> dict[str, Any]:
        return {"cniVersion": call.version, "supportedVersions": list(SUPPORTED)}


def _valid(call: Call) -> Iterator[AttachmentId]:
    """Yield the attachments that a GC request lists as still valid. Raises: CniError."""
    name = "cni.dev/valid-attachments"
    if name not in call.config:
        raise CniError(BAD_CONFIGURATION, f"{name} is missing, so all containers might be in use")
    try:
        for item in call.config[name] or ():
            yield str(item["containerID"]), str(item["ifname"])
    except (TypeError, KeyError) as error:
        raise CniError(BAD_CONFIGURATION, f"{name} must be a list of objects with containerID and ifname") from error


def _expected_by(result: object, ifname: str, netns: str) -> tuple[list[str], list[tuple[str, str]]]:
    """Return the addresses that `prevResult` assigns to an interface, and all its routes. Raises: CniError."""
    try:
        assert isinstance(result, dict)
        interfaces, addresses = result.get("interfaces") or (), []
        for item in result.get("ips") or ():
            interface = interfaces[item["interface"]] if "interface" in item else {}
            if (interface.get("name"), interface.get("sandbox")) == (ifname, netns):
                addresses.append(str(cidr_of(str(item["address"]))))
        return addresses, [_route_of(item) for item in result.get("routes") or ()]
    except (AssertionError, AttributeError, IndexError, KeyError, TypeError, ValueError) as error:
        raise CniError(BAD_CONFIGURATION, "prevResult is missing or is not a result of ADD") from error


def _route_of(item: dict[str, Any]) -> tuple[str, str]:
    """Return destination and gateway of a route in a result, in their normal form. Raises: ValueError."""
    gateway = address_text(address_of(str(item["gw"]))) if item.get("gw") else ""
    return str(cidr_of(str(item["dst"])).subnet), gateway


_COMMANDS: dict[str, Callable[[CniPlugin, Call], Awaitable[dict[str, Any] | None]]] = {
    "ADD": CniPlugin._add,
    "DEL": CniPlugin._delete,
    "CHECK": CniPlugin._check,
    "STATUS": CniPlugin._status,
    "GC": CniPlugin._collect,
    "VERSION": CniPlugin._version,
}
