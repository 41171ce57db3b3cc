"""Decides which container keeps an IP address that is assigned to containers on several hosts.

Such a conflict arises when a user assigns an address twice, or when a failed host returns after its container was
restarted elsewhere. Each host publishes a priority for the address, called its turn, and the highest turn wins. All
hosts compare the same turns, so the address does not flap. A losing host removes the address from the container's
interface, and restores it when the other hosts have released it.

Source: Lamport, "Time, Clocks, and the Ordering of Events" (1978), with one logical clock per address.
"""

from collections.abc import Collection, Iterable, Mapping

from core.attach.subnet_isolation import cidrs_of
from core.component import Component
from core.context import Context
from core.effects import ProbeAddresses
from core.events import AddressesProbed
from core.facts.derived import Index
from core.facts.index import FactId
from core.facts.keys import attachment_key, read_attachment_key, read_turn_key, turn_key
from core.facts.types import AttachmentRecord, TurnRecord, gone, put
from core.kernel.plan import EXPOSED, AttachmentId
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.types import Address, PeerName, address_text

TIMER = "contests/ask"
RESUME = "contests/resume"
"""Do not rename these timers, because recordings contain their names."""
PROBE_INTERVAL_MS = 1000
"""Between two probes."""
PROBE = 0
"""The probe ID that this module uses. The allocator's IDs start at 1."""
RESUMED_MS = 30_000
"""The delay after startup before probing resumes, so that other hosts are reachable and can respond."""
PROBED_MAX = 256
"""The maximum number of addresses in one probe."""
_EXPOSED_KEY = attachment_key(*EXPOSED)
Assignment = AttachmentRecord | TurnRecord


class AddressConflicts(Component):
    """Tracks the holders of all container addresses, and which local containers have lost theirs.

    The hosts' own addresses (`weave expose`) are exempt, because several hosts may intentionally share a gateway
    address. So are those on named networks, which cannot be taken from Docker's interfaces (`core.networks.conflicts`).
    """

    timers = (TIMER, RESUME)

    def __init__(self, context: Context) -> None:
        self._context = context
        kinds = (AttachmentRecord, TurnRecord) if context.config.datapath else ()
        self._by_address: Index[Address, Assignment] = Index(context.facts, kinds, _addresses_of, keeps_changes=True)
        self._winners: dict[Address, PeerName] = {}
        """The peer that holds each address that a local container has lost."""
        self._waiting: OrderedSet[Address] = OrderedSet()
        """Addresses that our containers wait for; they are probed."""
        self._waiting_since_restart: OrderedSet[Address] = OrderedSet()
        """Addresses that were already awaited before the agent restarted. They are probed after `RESUMED_MS`."""
        self._probed: tuple[Address, ...] = ()
        """The addresses of the current probe."""
        self._taken_over: OrderedSet[Address] = OrderedSet()
        """Addresses taken over since the last probe started. A late response reverses the takeover."""
        self._requested: OrderedSet[Address] = OrderedSet()
        """Addresses that requests have assigned since the facts were last processed."""

    def facts_changed(self) -> None:
        """Process changed attachments, and trigger reconciliation if a local container has lost or regained an
        address."""
        if not (changed := self._by_address.take_changes()):
            return
        before = {address: self._own_keys(facts) for address, facts in changed.items()}
        self._keep_holders(before)
        changes = [address for address in before if self._has_changed(address)]
        # If several local containers want one address, its holder may have changed.
        if changes or any(len(had) > 1 or len(self._local_addresses(address)) > 1 for address, had in before.items()):
            self._context.kernel.dirty()

    def rival(self, attachment: AttachmentId, address: Address) -> str:
        """Return the peer or local container that holds this attachment's address instead, or an empty string."""
        if address in self._winners:
            return self._winners[address]
        keys, key = self._local_addresses(address), attachment_key(*attachment)
        if len(keys) < 2:
            return ""
        holder = holder_of(self._context, address, keys)
        return "" if holder == key else read_attachment_key(holder)[0]

    def assigned(self, attachment: AttachmentId, address: Address) -> None:
        """Record that this host assigns an address to a container, and decide who keeps it.

        If other hosts have already assigned the address, this host chooses its turn as follows:
        - If none of those hosts is reachable, it picks a higher turn, and so takes the address over.
        - Otherwise it picks a lower, negative turn, so that an address in use is never taken away. A host that has just
          failed still appears reachable for a few seconds, so this host keeps probing the address (`ProbeAddresses`),
          and takes it over if nothing responds. The negative turn is saved, so probing resumes after an agent restart.
        """
        self._requested.add(address)
        others, ours, key = self._others(address), self._local_addresses(address), attachment_key(*attachment)
        if ours and address not in self._winners:
            if any(other != key for other in ours):
                # Within one host, the most recent assignment is unambiguous.
                self._write(address, self._turns(address)[self._context.me], key)
        elif others and any(peer in self._context.network.reached for peer in others):
            self._defer(address, key)
            self._probe()
        elif others:
            self._write(address, _winning_turn(others), key)

    def probed(self, event: AddressesProbed) -> None:
        """Take over the addresses for which nothing responded, and give one up again after a late response."""
        if event.probe != PROBE:
            return
        answered = [address for address, _ in event.answers]
        for address in self._probed:
            others = self._others(address)
            if address in self._waiting and address not in answered and others:
                self._context.mark("contests.silent-holder")
                self._waiting.remove(address)
                self._taken_over.add(address)
                self._write(address, _winning_turn(others))
        self._probed = ()
        for address in answered:
            if address in self._taken_over and self._others(address):
                self._taken_over.remove(address)
                self._defer(address)

    def timer(self, name: str) -> None:
        """Probe again."""
        if name == RESUME:
            self._waiting.update(self._waiting_since_restart)
            self._waiting_since_restart.clear()
        self._taken_over.clear()
        self._waiting = OrderedSet(address for address in self._waiting if address in self._winners)
        self._probe()

    def release(self, attachment: AttachmentId, addresses: Iterable[Address]) -> None:
        """Record that a local container no longer has these addresses."""
        for address in addresses:
            if any(key != attachment_key(*attachment) for key in self._local_addresses(address)):
                continue
            self._waiting.discard(address)
            key = turn_key(address)
            if self._context.facts.get(self._context.me, key, TurnRecord) is not None:
                self._context.write(gone(key, TurnRecord))

    def _keep_holders(self, before: dict[Address, list[str]]) -> None:
        """Leave each address with the one local container that had it `before`, unless a request has moved it.

        A previous incarnation's records are adopted without a request, and their containers may be lost with the disk.
        """
        for address, had in before.items():
            keys = self._local_addresses(address)
            is_kept = len(had) == 1 and had[0] in keys and address not in self._requested
            if is_kept and holder_of(self._context, address, keys) != had[0]:
                self._write(address, self._turns(address)[self._context.me], had[0])
        self._requested.clear()

    def _defer(self, address: Address, holder: str = "") -> None:
        self._waiting.add(address)
        self._write(address, min(0, *self._others(address).values()) - 1, holder)

    def _probe(self) -> None:
        if self._waiting:
            self._probed = tuple(self._waiting)[:PROBED_MAX]
            self._context.emit(ProbeAddresses(PROBE, self._probed))
            self._context.timer(TIMER, PROBE_INTERVAL_MS)

    def _write(self, address: Address, turn: int, holder: str = "") -> None:
        """Write our turn for an address and its local holder. An empty `holder` keeps the previous one."""
        before = self._context.facts.get(self._context.me, turn_key(address), TurnRecord)
        holder = holder or ("" if before is None else before.holder)
        self._context.write(put(turn_key(address), TurnRecord(turn, holder)))

    def _local_addresses(self, address: Address) -> list[str]:
        """Return the keys of our attachments with an address."""
        return self._own_keys(self._by_address[address])

    def _own_keys(self, facts: Mapping[FactId, Assignment]) -> list[str]:
        return [key for peer, key in _attachments_among(facts) if peer == self._context.me]

    def _others(self, address: Address) -> dict[PeerName, int]:
        """Return the turns of the other hosts that have assigned an address."""
        turns = self._turns(address)
        turns.pop(self._context.me, None)
        return turns

    def _winner(self, address: Address) -> PeerName:
        """Return the host that keeps an address: the one with the highest turn (`TurnRecord`, 0 by default).

        Turns are equal if the hosts assigned the address without knowing of each other. Outside the allocation range,
        the lowest peer name then wins.
        """
        turns, me, universe = self._turns(address), self._context.me, self._context.config.universe
        if universe is not None and address in universe and turns[me] == max(turns.values()):
            # The address was allocated twice, because there are two rings or a live host was removed. This is reported
            # as a conflict, and no container loses the address.
            return me
        return min(turns, key=lambda peer: (-turns[peer], peer))

    def _turns(self, address: Address) -> dict[PeerName, int]:
        """Return the turns of all hosts that have assigned an address."""
        facts, key = self._context.facts, turn_key(address)
        records = {peer: facts.get(peer, key, TurnRecord) for peer, _ in _attachments_among(self._by_address[address])}
        return {peer: 0 if record is None else record.turn for peer, record in records.items()}

    def _has_changed(self, address: Address) -> bool:
        """Recompute the winner of an address that we assigned, and return whether we have lost or regained it."""
        is_given = bool(self._local_addresses(address))
        winner = self._winner(address) if is_given else self._context.me
        was_lost = address in self._winners
        is_waiting = is_given and self._turns(address)[self._context.me] < 0
        if winner == self._context.me:
            if is_waiting:
                self._write(address, 0)
            if self._winners.pop(address, None) is not None and is_given:
                self._context.log(LogLevel.INFO, f"{address_text(address)} was restored to its container on this host")
            return was_lost
        self._winners[address] = winner
        if is_waiting and address not in self._waiting and address not in self._waiting_since_restart:
            # A previous run of this agent assigned it and was still waiting for it.
            self._waiting_since_restart.add(address)
            self._context.timer(RESUME, RESUMED_MS)
        if not was_lost:
            self._context.mark("contests.lost")
            text = (
                f"{address_text(address)} was removed from its container on this host: {winner} has assigned it to "
                "another container"
            )
            self._context.log(
                LogLevel.WARNING, f"{text}; detach that container, or attach this one again once that host is gone"
            )
        return not was_lost


def holder_of(context: Context, address: Address, keys: Collection[str]) -> str:
    """Return the key of the local attachment that holds an address, among those that want it."""
    record = context.facts.get(context.me, turn_key(address), TurnRecord)
    return min(keys) if record is None or record.holder not in keys else record.holder


def _addresses_of(_peer: PeerName, key: str, record: Assignment) -> list[Address]:
    """Return the addresses whose holder a fact may decide."""
    if isinstance(record, TurnRecord):
        return [] if (address := read_turn_key(key)) is None else [address]
    return [] if record.network or key == _EXPOSED_KEY else [cidr.address for cidr in cidrs_of(record)]


def _attachments_among(facts: Mapping[FactId, Assignment]) -> list[FactId]:
    return [fact for fact, record in facts.items() if isinstance(record, AttachmentRecord)]


def _winning_turn(others: dict[PeerName, int]) -> int:
    """Return a turn that beats all the others."""
    return max(-1, *others.values()) + 1
