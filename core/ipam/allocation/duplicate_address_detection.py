"""Duplicate address detection: probes the network for an address before it is leased.

The allocator calls `check` with the candidate addresses, and `answered` with the result of the probe. The division of
the range among hosts (the ring) prevents two hosts from allocating the same address, but it knows nothing about
statically configured devices, or containers that a host has lost track of. This host therefore reserves each new
address and sends a probe from the bridge (ARP, or neighbour discovery for IPv6). If a device replies, the allocator
moves on to the next free address, and a request for that specific address is rejected with the device's MAC address.

An address counts as free if there is no reply within a few milliseconds: local devices reply within one, and remote
ones within the round-trip time. A late reply cannot change the allocation, but appears in the status.

The response decides as follows:

- None within 10 ms: The address is allocated. A response within the next second is reported as a conflict.
- A device responds: The next address is used, and this one is retried after five minutes. An explicit request for it is
  rejected.
- One device responds for 256 addresses: Requests are rejected with an error that includes its MAC address.

Source: RFC 5227 §2.1. Its timeouts of several seconds are meant for networks without an allocator.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from core.context import Context
from core.effects import ProbeAddresses
from core.events import AddressesProbed
from core.facts.keys import read_attachment_key
from core.facts.types import AttachmentRecord
from core.ipam.allocation.leases import Leases
from core.ipam.allocation.pending_allocations import AddressesFound, AllocationFailed, Delay, PendingAllocation
from core.ipam.allocation.pending_reasons import Obstacle
from core.kernel.objects import ContainerVeth
from core.log_level import LogLevel
from core.ordered_set import OrderedSet
from core.types import Address, address_text
from core.wording.peer_names import PeerLabels

TIMER = "ipam/squatter"
REMEMBERED_MS = 300_000
"""How long an address in use by a device is skipped without another probe."""
FOREIGN_ADDRESSES_MAX = 256
"""The limit of remembered foreign addresses. Reaching it suggests that a device replies for every address."""
PROBED_MAX = 256
"""Addresses in one probe."""


@dataclass(frozen=True, slots=True)
class ForeignDevice:
    """A device that uses an address without a lease."""

    mac: str
    until_ms: int
    """When it is forgotten, on the monotonic clock."""


@dataclass(slots=True)
class _Probe:
    """The probe for one pending request."""

    number: int
    """0 when it has been answered."""
    addresses: tuple[Address, ...]
    """Reserved until then."""
    clear: OrderedSet[Address]
    """Addresses for which no device has answered."""
    refusal: str = ""
    """Why the request must be refused, for people; empty while it need not."""


class DuplicateAddressDetection:
    """The probes in progress, and the devices that answered lately."""

    def __init__(self, context: Context, leases: Leases) -> None:
        self._context = context
        self._leases = leases
        self._probes: dict[str, _Probe] = {}
        self._last_number = 0
        self.foreign_addresses: dict[Address, ForeignDevice] = {}
        """By address; the device that answered last is at the end. Always the same dict."""

    def is_probing(self, key: str) -> bool:
        """Return whether a pending request waits for the result of a probe."""
        probe = self._probes.get(key)
        return probe is not None and probe.number != 0

    def delay(self, key: str) -> Delay | None:
        """Return the delay of a pending request that waits for a probe; None for others."""
        probe = self._probes.get(key)
        if probe is None or not probe.number or not probe.addresses:
            return None
        texts = " ".join(map(address_text, probe.addresses))
        return Delay(Obstacle.PROBING, f"duplicate address detection is in progress for {texts}")

    def refusal(self, key: str) -> str:
        """Return why a pending request must be refused; empty while it need not."""
        probe = self._probes.get(key)
        return "" if probe is None else probe.refusal

    def check(self, key: str, candidates: AddressesFound) -> AddressesFound | AllocationFailed | None:
        """Return the found addresses if they may be assigned now; None while a probe for them is in progress."""
        if not self._context.config.datapath:
            return candidates
        universe = self._context.config.universe
        fresh = [
            cidr.address
            for cidr in candidates.cidrs
            if universe is not None and cidr.address in universe and self._leases.at(cidr.address) is None
        ]
        probe = self._probes.get(key) or _Probe(0, (), OrderedSet())
        unprobed = tuple(address for address in fresh if address not in probe.clear)[:PROBED_MAX]
        if not unprobed:
            return candidates
        if len(self.foreign_addresses) >= FOREIGN_ADDRESSES_MAX:
            address, device = next(reversed(self.foreign_addresses.items()))
            use = self._describe_use(address, device.mac)
            return AllocationFailed(
                f"unknown devices answer for {FOREIGN_ADDRESSES_MAX} addresses, most recently: {use}; look for a "
                "device that does proxy ARP"
            )
        if any(self._leases.is_reserved(address) for address in unprobed):
            # Another request probes for it, and will have its result in a moment.
            return None
        self._last_number += 1
        probe.number, probe.addresses = self._last_number, unprobed
        self._probes[key] = probe
        self._leases.reserve(unprobed)
        self._context.emit(ProbeAddresses(probe.number, unprobed))
        return None

    def answered(self, event: AddressesProbed, pending: Mapping[str, PendingAllocation]) -> None:
        """Handle the result of a probe. `pending` are the requests by key."""
        probes = [(key, probe) for key, probe in self._probes.items() if probe.number == event.probe]
        answers = dict(event.answers)
        for key, probe in probes:
            allocation = pending[key]
            answers = {address: mac for address, mac in answers.items() if not self._is_own(allocation.ident, mac)}
            self._leases.unreserve(probe.addresses)
            probe.number = 0
            probe.clear.add_all(address for address in probe.addresses if address not in answers)
            if allocation.is_claim and answers:
                self._context.mark("probes.claim-refused")
                address = next(iter(answers))
                probe.refusal = (
                    f"{self._describe_use(address, answers[address])}; remove it from that device, or use another "
                    "address"
                )
        for address, mac in answers.items():
            holder = self._leases.at(address)
            if holder is None or not self._is_own(holder, mac):
                self._remember(address, mac)

    def forget(self, key: str) -> None:
        """Drop the probe of a request that is no longer pending."""
        probe = self._probes.pop(key, None)
        if probe is not None and probe.number:
            self._leases.unreserve(probe.addresses)

    def timer(self) -> None:
        """Forget devices that answered long ago."""
        now_ms = self._context.at.mono_ms
        for address in [address for address, entry in self.foreign_addresses.items() if entry.until_ms <= now_ms]:
            del self.foreign_addresses[address]
        self._set_timer()

    def describe(self) -> tuple[str, ...]:
        """Return a line for users for each foreign address."""
        lines = []
        for address, device in sorted(self.foreign_addresses.items()):
            line, holder = self._describe_use(address, device.mac), self._leases.at(address)
            if holder is None:
                lines.append(f"{line}: it will not be allocated until it is removed from that device")
            else:
                lines.append(
                    f"{line}, but is also assigned to {holder} on this host: remove it from that device, or restart "
                    f"{holder}"
                )
        return tuple(lines)

    def _is_own(self, container: str, mac: str) -> bool:
        """Return whether a container on this host has an interface with this MAC address, or is about to get one."""
        context = self._context
        if any(
            isinstance(item, ContainerVeth) and (item.container, item.mac) == (container, mac)
            for item in context.kernel.observed or ()
        ):
            return True
        attachments = context.facts.of(context.me, AttachmentRecord)
        return any(record.mac == mac and read_attachment_key(key)[0] == container for key, record in attachments)

    def _describe_use(self, address: Address, mac: str) -> str:
        users = (
            f"{read_attachment_key(key)[0]} on {PeerLabels(self._context).of(peer)}"
            for peer, key, record in self._context.facts.all(AttachmentRecord)
            if record.mac == mac
        )
        return f"address {address_text(address)} is in use by {next(users, 'an unknown device')} with MAC {mac}"

    def _remember(self, address: Address, mac: str) -> None:
        self._context.mark("probes.answered")
        if address not in self.foreign_addresses:
            self._context.log(LogLevel.WARNING, f"{self._describe_use(address, mac)}: see 'weave status ipam'")
        self.foreign_addresses.pop(address, None)
        if len(self.foreign_addresses) >= FOREIGN_ADDRESSES_MAX:
            del self.foreign_addresses[next(iter(self.foreign_addresses))]
        self.foreign_addresses[address] = ForeignDevice(mac, self._context.at.mono_ms + REMEMBERED_MS)
        self._set_timer()

    def _set_timer(self) -> None:
        due = [entry.until_ms for entry in self.foreign_addresses.values()]
        self._context.timer(TIMER, min(due) - self._context.at.mono_ms if due else None)
