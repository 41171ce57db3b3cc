"""Attaches and detaches containers on behalf of container runtimes: the logic shared by the CNI and netavark plugins.

Each plugin parses the runtime's request into a `RequestedInterface` and formats the result; `Connector` sends the
requests to the agent's state machine (`core/replica.py`). The plugins keep no state: a runtime's interface is recorded
like one from `weave attach`, with an `InterfaceRecord` that names the network, so it survives an agent restart.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

from adapters.agent.runtimes.attachment_reader import AttachmentReader
from adapters.agent.runtimes.cni.configuration import DEFAULT_ROUTES, RequestedInterface
from adapters.agent.runtimes.cni.request import REFUSED, TRY_AGAIN, CniError
from adapters.agent.runtimes.cni.versions import Interface, Result
from adapters.agent.runtimes.keyed_locks import KeyedLocks
from core.attach.exposure import HOST_NETNS
from core.effects import Ok, Refusal
from core.events import AttachRequested, ContainerGone, DetachRequested, Event, SetWorkload
from core.facts.types import InterfaceRecord
from core.kernel.ifnames_and_macs import host_ifname
from core.kernel.plan import EXPOSED, AttachmentId
from core.types import RequestId, cidr_of, subnet_of

ADD_TIMEOUT_S = 30.0
"""The timeout for address allocation, which may involve other hosts. Runtimes retry; Kubernetes does so for minutes."""
DEL_TIMEOUT_S = 30.0
PAUSE_S = 0.05
"""The retry delay while another request is changing the same interface."""

SubmitRequest = Callable[[Callable[[RequestId], Event]], Awaitable[Ok | Refusal]]


class Connector:
    """Connects containers for the plugins of one agent."""

    def __init__(self, state: AttachmentReader, submit: SubmitRequest, report: Callable[[Event], None]) -> None:
        self._state = state
        self._submit = submit
        self._report = report
        self.turns = KeyedLocks()
        """Per-interface locks that serialise requests. Callers of `connect` and `detach` must hold the lock."""

    async def connect(
        self,
        attachment: AttachmentId,
        netns: str,
        network: str,
        requested: RequestedInterface,
        find_workload: Callable[[], Awaitable[SetWorkload | None]] | None = None,
    ) -> Result:
        """Attach a container; `network` is the runtime's name for the network.

        A stale interface whose removal was never reported is detached first. If this method fails, call `undo`.
        `find_workload` returns the container's identity for network policies, or None. Raises: CniError.
        """
        await self.detach(attachment)
        container, ifname = attachment
        has_own_gateways = requested.gateway or (
            requested.routes is not None and all(gateway for _, gateway in requested.routes)
        )
        gateways = {} if has_own_gateways else await self.gateways(requested.addresses)
        # The kernel accepts one route per destination, so a second network leaves the default route to the first.
        others = self._state.routed_by_others(attachment)
        routes = tuple(route for route in _routes(requested, gateways) if route[0] not in others)
        texts = tuple(f"{to} {gateway}" for to, gateway in routes)
        event = AttachRequested(
            RequestId(0),
            *attachment,
            netns,
            requested.addresses,
            multicast_route=False,
            names=requested.names,
            mac=requested.mac,
            settings=InterfaceRecord(network, texts, requested.mtu, requested.limits, requested.is_runtime_owned),
            # Looked up last: earlier label changes are included, and later ones find the request.
            workload=None if find_workload is None else await find_workload(),
        )
        addresses = await self._attach(event)
        record = self._state.attachment(attachment)
        if record is None:
            raise CniError(TRY_AGAIN, f"{container} has exited")
        mtu = min(requested.mtu or self._state.config.mtu, self._state.config.mtu)
        interfaces = (Interface(host_ifname(*attachment), mtu=mtu), Interface(ifname, record.mac, mtu, netns))
        with_gateway = tuple((cidr, requested.gateway or gateways.get(":" in cidr, "")) for cidr in addresses)
        return Result(interfaces, with_gateway, routes, requested.dns)

    async def _attach(self, event: AttachRequested) -> tuple[str, ...]:
        """Attach an interface; return its addresses. Raises: CniError."""
        try:
            async with asyncio.timeout(ADD_TIMEOUT_S):
                reply = await self._submit(lambda number: replace(event, request=number))
        except TimeoutError as error:
            raise CniError(TRY_AGAIN, "no address is available yet; see 'weave status ipam' for the reason") from error
        if isinstance(reply, Refusal):
            raise CniError(REFUSED, reply.why)
        return tuple(reply.text.split())

    async def gateways(self, addresses: Sequence[str]) -> dict[bool, str]:
        """Return the bridge's gateway addresses, keyed by whether they are IPv6, exposing the host where necessary.

        `addresses` are those that the container requests. Raises: CniError.
        """
        subnets = tuple(_subnet(text) for text in addresses) or tuple(map(str, self._state.config.subnets))
        universe = self._state.config.universe
        async with self.turns.at(*EXPOSED):
            exposed = self._state.exposed()
            missing = tuple(
                f"net:{subnet}"
                for subnet in subnets
                if not any(cidr_of(cidr).address in subnet_of(subnet) for cidr in exposed)
                and universe is not None
                and universe.clip(subnet_of(subnet)) is not None
            )
            if missing:
                await self._attach(AttachRequested(RequestId(0), *EXPOSED, HOST_NETNS, missing, multicast_route=False))
                exposed = self._state.exposed()
        gateways = dict[bool, str]()
        nearest = sorted(
            exposed,
            key=lambda cidr: not any(cidr_of(cidr).address in subnet_of(subnet_text) for subnet_text in subnets),
        )
        for cidr in nearest:
            gateways.setdefault(":" in cidr, cidr.partition("/")[0])
        return {
            is_ipv6: gateways[is_ipv6]
            for is_ipv6 in gateways
            if any((":" in subnet_text) == is_ipv6 for subnet_text in subnets)
        }

    async def expose(self, address: str = "") -> None:
        """Assign the host an overlay address: `address` if given, and one in each default subnet where it has none.

        A Kubernetes node needs this before its first pod, because every node forwards NodePort traffic, and API servers
        connect to pods. Raises: CniError.
        """
        if address:
            async with self.turns.at(*EXPOSED):
                await self._attach(
                    AttachRequested(RequestId(0), *EXPOSED, HOST_NETNS, (address,), multicast_route=False)
                )
        await self.gateways(())

    async def remove(self, attachment: AttachmentId, *, is_chosen: bool) -> None:
        """Remove an interface and, if it was the last one, all state of the container. Raises: CniError.

        `is_chosen` means that the user requested static addresses. They are released immediately, so that a replacement
        container can reuse them.
        """
        async with self.turns.at(*attachment):
            await self.undo(attachment, is_chosen=is_chosen)

    async def undo(self, attachment: AttachmentId, *, is_chosen: bool = False) -> None:
        """Like `remove`, for a caller that holds the lock, such as after a failed `connect`. Raises: CniError."""
        await self.detach(attachment, is_chosen=is_chosen)
        if not self._state.interfaces_of(attachment[0]):
            self._report(ContainerGone(attachment[0]))

    async def detach(self, attachment: AttachmentId, *, is_chosen: bool = False) -> None:
        """Remove an interface if it exists. Raises: CniError."""
        until_s, why = time.monotonic() + DEL_TIMEOUT_S, ""
        while self._state.is_known(attachment):
            if time.monotonic() > until_s:
                raise CniError(TRY_AGAIN, f"{attachment[1]} of {attachment[0]} has not been removed yet: {why}")
            record = self._state.attachment(attachment)
            addresses = () if record is None else record.addresses
            event = DetachRequested(RequestId(0), *attachment, addresses, is_ended=not is_chosen)
            reply = await self._submit(lambda number: replace(event, request=number))  # noqa: B023
            if isinstance(reply, Refusal):
                # Another request is changing the interface.
                why = reply.why
                await asyncio.sleep(PAUSE_S)


def _subnet(text: str) -> str:
    """Return the subnet of an address argument of `weave attach`: a CIDR or `net:CIDR`."""
    return text.removeprefix("net:") if text.startswith("net:") else str(cidr_of(text).subnet)


def _routes(requested: RequestedInterface, gateways: Mapping[bool, str]) -> tuple[tuple[str, str], ...]:
    """Return destination and gateway of all routes that a container gets."""
    if requested.routes is None:
        by_family = {":" in requested.gateway: requested.gateway} if requested.gateway else gateways
        return tuple((DEFAULT_ROUTES[is_ipv6], gateway) for is_ipv6, gateway in by_family.items())
    complete = ((to, gateway or requested.gateway or gateways.get(":" in to, "")) for to, gateway in requested.routes)
    return tuple((to, gateway) for to, gateway in complete if gateway)
