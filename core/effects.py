"""Everything that a host can do: the complete list of outputs of `Replica.apply`.

The shell (`adapters/agent/loop.py`, or the simulator) carries the effects of one `apply` out from left to right; their
order is a contract. A message that must follow a commit is not emitted before that commit is confirmed, so the shell
need not know which message depends on which fact. A new kind of output is added here and nowhere else, so a reviewer
cannot miss it.
"""

from __future__ import annotations

from dataclasses import dataclass

from core.dns.answer_types import NameAnswers
from core.kernel.objects import Op
from core.kernel.part import Part
from core.log_level import LogLevel
from core.protocol.messages import Message
from core.services.health_checks import Check
from core.types import Address, LinkId, RequestId, Ticket
from crdt.fact import Delta, Origin


@dataclass(frozen=True, slots=True)
class Persist:
    """Commit deltas to the journal, then report `Persisted` or `PersistFailed`."""

    ticket: Ticket
    """Its number, ascending."""
    deltas: tuple[Delta, ...]
    """Parts of fact streams, our own and others', in order."""
    dropped: tuple[Origin, ...]
    """Streams to delete."""
    sync: bool
    """The commit must survive a power cut. Otherwise it may be batched, and lost."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send a message to another agent. It is dropped silently if the connection has ended."""

    link: LinkId
    message: Message


@dataclass(frozen=True, slots=True)
class Dial:
    """Connect to another agent, then report `LinkUp` or `DialFailed`. Names are resolved again each time.

    An attempt for the same target that is still in progress is given up, and not reported.
    """

    target: str
    """`host[:port]`, echoed in the report."""


@dataclass(frozen=True, slots=True)
class Hangup:
    """Close a connection once everything has been sent. No `LinkDown` is reported for it."""

    link: LinkId
    reason: str
    """For the log."""


@dataclass(frozen=True, slots=True)
class SetTimer:
    """Report `TimerFired(name)` at a time. This replaces an earlier timer of that name."""

    name: str
    due_ms: int | None
    """On the monotonic clock of `Instant`; None cancels the timer."""


@dataclass(frozen=True, slots=True)
class Execute:
    """Try kernel operations in order, then report `OpsDone`."""

    ops: tuple[Op, ...]
    """In plan order."""


@dataclass(frozen=True, slots=True)
class DumpKernel:
    """Read everything that the kernel holds for this host, then report `KernelDumped`."""


@dataclass(frozen=True, slots=True)
class LookAtKernel(DumpKernel):
    """Read a part of what the kernel holds, then report `KernelDumped` for it. Reading everything is allowed, too."""

    part: Part
    """Never everything."""


@dataclass(frozen=True, slots=True)
class ProbeAddresses:
    """Ask the network who uses addresses, then report `AddressesProbed`, and again if somebody answers later."""

    probe: int
    """Number for the report; 0 is for addresses in conflict (`core.attach.address_conflicts`)."""
    addresses: tuple[Address, ...]
    """At most a few hundred."""


@dataclass(frozen=True, slots=True)
class Announce:
    """Announce a container's addresses to the whole network, from the bridge, by gratuitous ARP."""

    container: str
    ifname: str
    """Name of the interface inside the container."""
    mac: str
    addresses: tuple[str, ...]
    """CIDRs."""


@dataclass(frozen=True, slots=True)
class ServeNames:
    """Give the DNS server new answers."""

    names: tuple[NameAnswers, ...]
    """Each replaces what the server knew of its name."""
    is_whole: bool = False
    """The server forgets all other names."""
    is_partial: bool = False
    """Records of other hosts may still be missing, so the server must not answer NXDOMAIN."""


@dataclass(frozen=True, slots=True)
class CheckEndpoints:
    """Check these endpoints from now on, and no others. Report `EndpointsChecked` once, and after every change."""

    checks: tuple[Check, ...]
    """Each once, ascending."""
    ports: tuple[tuple[str, int], ...]
    """Protocol and port at which services want to listen. The report names those that other programs use."""


@dataclass(frozen=True, slots=True)
class Ok:
    """A request was carried out."""

    text: str
    """The answer that Weave Net's HTTP API would give; may be empty."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A request was refused."""

    why: str
    """What happened, to what, why, and what to do."""


@dataclass(frozen=True, slots=True)
class Answer:
    """Answer a request of a person or program."""

    request: RequestId
    reply: Ok | Refusal


@dataclass(frozen=True, slots=True)
class Note:
    """Write a line to the log."""

    level: LogLevel
    text: str


Effect = (
    Persist
    | Send
    | Dial
    | Hangup
    | SetTimer
    | Execute
    | DumpKernel
    | LookAtKernel
    | ProbeAddresses
    | Announce
    | ServeNames
    | CheckEndpoints
    | Answer
    | Note
)
