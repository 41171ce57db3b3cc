"""Keeps an address of this host in each named network on which it is exposed, or which its services need.

- The address comes from the host's slots, and belongs to the attachment `EXPOSED`. A `JoinedRecord` names its network.
- It does not claim its subnet. It follows the subnet that the network's next container would get, so it can precede the
  first container and outlast the last one. It is replaced if another network takes the subnet, or if the host loses the
  slot.
- It gives the host a route to the subnet, so the host has no address in a subnet that overlaps one of its other routes.
- The network's containers reach only services through it (`core.attach.exposure.guarded_addresses`).

`Services` calls `refresh`, forwards through the `usable` addresses, and then calls `reconcile`.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial

from core.attach.attachments import Attachments
from core.attach.exposure import HOST_NETNS, guarded_addresses, joined_addresses
from core.component import Component
from core.context import Context
from core.events import AttachRequested, DetachRequested, ExposeOnNetwork, HideFromNetwork, RequestCancelled
from core.facts.keys import joined_key
from core.facts.priorities import Priority
from core.facts.types import AddressRecord, AttachmentRecord, JoinedRecord, gone, put
from core.kernel.nat_objects import BridgeAddress
from core.kernel.plan import EXPOSED
from core.kernel.reconciler import Reconciler
from core.log_level import LogLevel
from core.networks.addresses import NetworkAddresses
from core.ordered_set import OrderedSet
from core.services.network_members import NetworkMembers, network_name_problem
from core.types import NOBODY, Cidr, RequestId, Subnet

TIMER = "joined"
AGAIN_MS = 2_000
"""How often everything is checked again while an address is missing or a command waits."""
RETRY_MS = 10_000
"""The delay before another attempt to get an address. An attempt that the kernel refuses costs two commits."""
DEADLINE_MS = 25_000
"""How long a command waits. By then, `core.networks.addresses` has reported why it cannot allocate an address."""
NETWORKS_MAX = 128
"""Networks in which one host has an address: half of the addresses that an exposed host can have."""
WAITING_MAX = 256
"""Commands that wait at the same time."""
PROBLEM_SIZE_MAX = 500
"""Characters of a published problem."""


@dataclass(frozen=True, slots=True)
class _Waiting:
    """A command that waits until the host has joined or left a network."""

    network: str
    then: Callable[[], None]
    since_ms: int
    is_leaving: bool = False


class JoinedNetworks(Component):
    """This host's addresses in named networks, and the commands that wait for them."""

    timers = (TIMER,)

    def __init__(
        self, context: Context, attachments: Attachments, addresses: NetworkAddresses, reconciler: Reconciler
    ) -> None:
        self._context = context
        self._attachments = attachments
        self._addresses = addresses
        self._reconciler = reconciler
        self.usable: Mapping[str, Cidr] = {}
        """By network, the addresses that are in the kernel and stay there. Traffic to others would leave by another
        route."""
        self.subnets: tuple[str, ...] = ()
        """The subnets that the agent must compare with the host's routes, ascending."""
        self.revision = 0
        """Incremented whenever `reconcile` may have work to do."""
        self._current: dict[str, Cidr] = {}
        """The addresses that stay, including those that are not in the kernel yet."""
        self._needed: Collection[str] = ()
        self._routes: dict[str, str] = {}
        """For each subnet that was compared, the route that overlaps it; empty for none."""
        self._failures: dict[str, str] = {}
        """By network, why the last attempt to get an address failed."""
        self._allocating: OrderedSet[str] = OrderedSet()
        self._retry_at_ms: dict[str, int] = {}
        self._waiting: dict[RequestId, _Waiting] = {}
        self._has_work = False
        """Whether the last `reconcile` left an address to add or remove, or a command waiting."""
        self._seen: tuple[object, ...] = ()
        self._is_timer_set = False

    # Commands and events.

    def expose(self, request: RequestId, command: ExposeOnNetwork) -> None:
        """Respond with the host's address once it works, followed by a line for each warning."""
        self.join(request, command.network, partial(self._finish_expose, request, command.network))

    def hide(self, request: RequestId, command: HideFromNetwork) -> None:
        """End an exposure. Respond with the address once it is gone, or with an empty line and why none was removed."""
        context, network = self._context, command.network
        record = self._record(network)
        if record.is_exposed:
            self._publish(replace(record, is_exposed=False))
        if network in self._needed:
            context.answer(request, f"\nthis host keeps its address in {network} for services; see 'weave service ls'")
        elif not record.is_exposed:
            context.answer(request, f"\nthis host is not exposed on {network[:64]!r}, so there was nothing to hide")
        else:
            answer = partial(context.answer, request, record.address)
            self._wait(request, _Waiting(network, answer, context.at.mono_ms, is_leaving=True))

    def join(self, request: RequestId, network: str, then: Callable[[], None]) -> None:
        """Call `then` once the host has an address in a network, or else refuse the request with the reason."""
        if problem := network_name_problem(network):
            self._context.refuse(request, problem)
            return
        self._failures.pop(network, None)
        self._retry_at_ms.pop(network, None)
        self._wait(request, _Waiting(network, then, self._context.at.mono_ms))

    def cancelled(self, event: RequestCancelled) -> None:
        """Drop a command whose client has disconnected."""
        if self._waiting.pop(event.request, None) is not None:
            self.revision += 1

    def routes_checked(self, routes: tuple[tuple[str, str], ...]) -> None:
        """Store which route overlaps each of `subnets`."""
        known = self._routes | dict(routes)
        self._routes = {subnet: route for subnet, route in known.items() if subnet in self.subnets}
        self._seen = ()

    def timer(self, _name: str) -> None:
        """Refuse the commands that have waited too long, and check everything again."""
        self._seen, self._is_timer_set = (), False
        for request, waiting in tuple(self._waiting.items()):
            if self._context.at.mono_ms >= waiting.since_ms + DEADLINE_MS:
                del self._waiting[request]
                self.revision += 1
                self._context.refuse(
                    request,
                    f"this host could not {'leave' if waiting.is_leaving else 'join'} the network {waiting.network} "
                    f"within {DEADLINE_MS // 1000} s; 'weave doctor' shows why",
                )
        if self._waiting:
            self._set_timer()

    def leave(self) -> None:
        """Leave all networks, because this host is being reset. The reset removes the addresses."""
        self.usable = {}
        self._forget_others(())
        for key, _ in self._context.facts.of(self._context.me, JoinedRecord):
            self._context.write(gone(key, JoinedRecord))

    @property
    def is_in_use(self) -> bool:
        """Whether the host is in a named network, or wants to be."""
        has_records = bool(self._context.facts.of(self._context.me, JoinedRecord))
        return has_records or bool(self._current or self._needed or self._waiting)

    def subnet_for(self, network: str) -> Subnet | None:
        """Return the subnet in which the host has, or would get, its address; None if the range is full."""
        return self._current[network].subnet if network in self._current else self._addresses.subnet_for(network)

    # Reconciliation.

    def refresh(self) -> None:
        """Update `usable`. Cheap without networks; otherwise O(their containers) if an attachment has changed."""
        context = self._context
        if not self.is_in_use:
            return
        state = (
            context.facts.version(AttachmentRecord, AddressRecord),
            context.removed_peers(),
            context.excluded,
            context.facts.version_of_ours(JoinedRecord),
            self._addresses.is_ready,
            self._attachments.is_changing(EXPOSED),
        )
        if state != self._seen:
            self._seen = state
            current = {
                network: cidr
                for network, cidr in joined_addresses(context).items()
                if not self._addresses.is_stale(network, cidr) and not self._routes.get(str(cidr.subnet))
            }
            if current != self._current or self._has_work:
                self._current = current
                self.revision += 1
        usable = {network: cidr for network, cidr in self._current.items() if self._is_in_kernel(cidr)}
        if usable != self.usable:
            self.usable = usable
            self.revision += 1

    def reconcile(self, needed: Collection[str]) -> None:
        """Add and remove addresses, and continue waiting commands. `needed` are the networks of services."""
        context, self._needed = self._context, needed
        exposed = (record.network for _, record in context.facts.of(context.me, JoinedRecord) if record.is_exposed)
        requested = (waiting.network for waiting in self._waiting.values() if not waiting.is_leaving)
        # Networks with an address come first, so that the limit never takes one away.
        wanted = sorted(OrderedSet((*exposed, *needed, *requested)), key=lambda name: name not in self._current)
        subnets = {network: self.subnet_for(network) for network in wanted[:NETWORKS_MAX]}
        self.subnets = tuple(sorted(OrderedSet(str(subnet) for subnet in subnets.values() if subnet is not None)))
        self._routes = {subnet: route for subnet, route in self._routes.items() if subnet in self.subnets}
        is_removing = self._remove_addresses(kept=[cidr for name, cidr in self._current.items() if name in subnets])
        self._forget_others(wanted)
        self._forget_removed_addresses()
        for network, subnet in subnets.items():
            if network not in self._current and not is_removing:
                self._request_address(network, subnet)
        too_many = f"this host is already in {NETWORKS_MAX} networks, which is the limit: remove services, or hide it"
        problems = {name: self._problem(name, subnets[name]) if name in subnets else too_many for name in wanted}
        for network, problem in problems.items():
            self._publish_problem(network, problem)
        self._continue_commands(problems)
        self._has_work = is_removing or bool(self._waiting) or any(network not in self.usable for network in subnets)
        if self._has_work:
            self._set_timer()

    # Internal.

    def _wait(self, request: RequestId, waiting: _Waiting) -> None:
        if len(self._waiting) >= WAITING_MAX:
            self._context.refuse(request, f"too many commands wait for networks (limit {WAITING_MAX}); try again later")
            return
        self._waiting[request] = waiting
        self.revision += 1
        self._set_timer()

    def _set_timer(self) -> None:
        """Leave a running timer alone: frequent changes would otherwise postpone the commands' deadline for ever."""
        if not self._is_timer_set:
            self._is_timer_set = True
            self._context.timer(TIMER, AGAIN_MS)

    def _continue_commands(self, problems: Mapping[str, str]) -> None:
        """Finish the commands that need not wait any more. `problems` has an entry for each wanted network."""
        held = joined_addresses(self._context)
        for request, waiting in tuple(self._waiting.items()):
            network = waiting.network
            if waiting.is_leaving:
                is_done, problem = network not in held or network in problems, ""
            else:
                is_done, problem = network in self.usable, problems[network]
            if not (is_done or problem):
                continue
            del self._waiting[request]
            self.revision += 1
            if is_done:
                waiting.then()
            else:
                self._context.refuse(request, problem)

    def _finish_expose(self, request: RequestId, network: str) -> None:
        self._publish(replace(self._record(network), is_exposed=True))
        warnings = NetworkMembers(self._context).warnings(network, self.usable[network].subnet, (self._context.me,))
        self._context.answer(request, "\n".join((str(self.usable[network]), *warnings)))

    def _is_in_kernel(self, cidr: Cidr) -> bool:
        return self._reconciler.has(BridgeAddress(self._context.config.bridge, str(cidr)))

    def _remove_addresses(self, kept: Collection[Cidr]) -> bool:
        """Remove all other addresses, including those that were adopted without a record. Return whether any exist."""
        held = OrderedSet((*joined_addresses(self._context).values(), *guarded_addresses(self._context)))
        leaving = tuple(str(cidr) for cidr in held if cidr not in kept)
        if leaving and not self._attachments.is_changing(EXPOSED):
            self._attachments.detach(DetachRequested(NOBODY, *EXPOSED, leaving))
        return bool(leaving)

    def _forget_others(self, wanted: Collection[str]) -> None:
        """Drop the state of the networks that are not wanted. A record stays until its address is gone."""
        context = self._context
        held = joined_addresses(context)
        for key, record in context.facts.of(context.me, JoinedRecord):
            if record.network not in wanted and record.network not in held:
                context.write(gone(key, JoinedRecord))
        for network in [network for network in self._allocating if network not in wanted]:
            self._allocating.discard(network)
            self._addresses.cancel_wait(joined_key(network))
        self._failures = {network: why for network, why in self._failures.items() if network in wanted}
        self._retry_at_ms = {network: at_ms for network, at_ms in self._retry_at_ms.items() if network in wanted}

    def _forget_removed_addresses(self) -> None:
        """Clear them from their records, because the host may get the same address again for another network."""
        held = joined_addresses(self._context)
        for _, record in self._context.facts.of(self._context.me, JoinedRecord):
            if record.network not in held:
                self._publish(replace(record, address=""))

    def _request_address(self, network: str, subnet: Subnet | None) -> None:
        """Request an address once the subnet is known to be free of routes. Without a subnet, that yields an error."""
        is_clear = subnet is None or self._routes.get(str(subnet)) == ""
        is_due = self._context.at.mono_ms >= self._retry_at_ms.get(network, 0)
        if is_clear and is_due and network not in self._allocating and not self._attachments.is_changing(EXPOSED):
            self._allocating.add(network)
            self._addresses.wait_for(joined_key(network), network, partial(self._allocated, network))

    def _allocated(self, network: str, result: tuple[Cidr, ...] | str) -> None:
        """Add an address to the attachment. If that is not possible now, `reconcile` requests another one."""
        context = self._context
        self._allocating.discard(network)
        self.revision += 1
        if isinstance(result, str):
            self._failures[network] = result
        elif self._routes.get(str(result[0].subnet)) != "" or self._attachments.is_changing(EXPOSED):
            return
        else:
            self._failures.pop(network, None)
            self._forget_removed_addresses()
            address = str(result[0])
            self._publish(replace(self._record(network), address=address))
            self._attachments.attach(AttachRequested(NOBODY, *EXPOSED, HOST_NETNS, (address,), False, is_closed=True))
        self._retry_at_ms[network] = context.at.mono_ms + RETRY_MS

    def _problem(self, network: str, subnet: Subnet | None) -> str:
        """Return why the host has no address in a network; empty if it has one, or is about to."""
        if route := self._routes.get(str(subnet)):
            return (
                f"the subnet {subnet} of the network {network} overlaps this host's route to {route}: give all hosts a "
                "range that none of them uses, with 'weave set --network-range'"
            )
        return "" if network in self.usable else self._failures.get(network, "")

    def _publish_problem(self, network: str, problem: str) -> None:
        """Publish a problem, so that `weave service ls` shows it on every host."""
        record, problem = self._record(network), problem[:PROBLEM_SIZE_MAX]
        if problem == record.problem or (problem and not self._context.room_for(Priority.ENDPOINT)):
            return
        self._publish(replace(record, problem=problem))
        if problem:
            self._context.log(LogLevel.WARNING, f"this host cannot join the network {network}: {problem}")

    def _record(self, network: str) -> JoinedRecord:
        record = self._context.facts.get(self._context.me, joined_key(network), JoinedRecord)
        return record or JoinedRecord(network, "", is_exposed=False, problem="")

    def _publish(self, record: JoinedRecord) -> None:
        if record != self._record(record.network):
            self._context.write(put(joined_key(record.network), record))
