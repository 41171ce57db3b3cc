"""Detects two hosts with the same peer name (host ID), which happens when a machine is cloned with its saved state.

A clone looks like a restarted host: a new agent process connects under a name that already has a connection.
`core.mesh.connections.sessions` tells them apart by sending a heartbeat on the existing connection. If that gets a
response, the original is still running, and the newcomer is refused. This module remembers such conflicts and reports
them, both on the refusing host and on the clone.
"""

from dataclasses import dataclass

from core.context import Context
from core.health.diagnostic import ERROR, ReportedProblem
from core.health.problems import Problem
from core.log_level import LogLevel
from core.protocol.messages import Hello
from core.types import HostPort, PeerName

RESERVED_MS = 60_000
"""How long a disputed name stays reserved for a host that is down: as long as its link is held."""
DISPUTE_MS = 600_000
"""A dispute expires when no host was refused for this long. Every host redials more often, even one with many
targets."""
DISPUTES_MAX = 64
"""Disputes remembered at a time. One is an accident; more than a few mean that an installation script is broken."""
REMEDY = "give one of them another name: run 'weave set --name' there with an unused one"


@dataclass(slots=True)
class _Dispute:
    """A peer name that two hosts have. This host is a third one."""

    uid: int
    """Identifies the agent that keeps the name."""
    remote: HostPort
    """Where that agent is, or was."""
    seen_ms: int
    """When that agent was last connected, on the monotonic clock."""
    refused_host: str
    """The host that was refused last, as text for users."""
    refused_ms: int
    """When it was refused, on the monotonic clock."""

    def is_of(self, uid: int, remote: HostPort) -> bool:
        """Return whether an agent is the one that keeps the name, or one that was started on the same host."""
        return uid == self.uid or remote.host == self.remote.host


@dataclass(frozen=True, slots=True)
class _Duplicate:
    """Another host that has this host's name."""

    host: str
    why: str
    """The message for the operator."""
    until_ms: int
    """It counts as present until then, on the monotonic clock."""


class DuplicatePeers:
    """All disputes about peer names: between two other hosts, and about this host's own name.

    Once a clone has been refused, the name stays reserved for the original even while the original is briefly down. A
    refused clone receives no replicated state and allocates no addresses. It rejects address requests at once, and
    gives the duplicate name as the reason (`Context.rejection`).
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        self._duplicate: _Duplicate | None = None
        self._disputes: dict[PeerName, _Dispute] = {}
        self._refused_by: dict[PeerName, str] = {}

    # Two other hosts have one name.

    def is_reserved(self, hello: Hello, remote: HostPort) -> bool:
        """Return whether the name in a Hello is reserved for another host, which is briefly down."""
        dispute = self._dispute(hello.peer)
        if dispute is None or dispute.is_of(hello.uid, remote):
            return False
        return self._context.at.mono_ms - dispute.seen_ms < RESERVED_MS

    def peer_left(self, hello: Hello, remote: HostPort) -> None:
        """Reserve the name of a neighbour that has just gone, if the name is in dispute."""
        dispute = self._dispute(hello.peer)
        if dispute is not None and dispute.is_of(hello.uid, remote):
            dispute.uid, dispute.remote, dispute.seen_ms = hello.uid, remote, self._context.at.mono_ms

    def refuse(self, hello: Hello, remote: HostPort, *, kept: tuple[int, HostPort] | None = None) -> str:
        """Record that the sender of a Hello is rejected; return the reason to send it.

        `kept` is the agent that keeps the name, and its address; None if it is down and the name is reserved.
        """
        now = self._context.at.mono_ms
        refused_host = f"{hello.nickname} at {remote.host}"
        dispute = self._dispute(hello.peer)
        if dispute is None:
            self._context.log(LogLevel.WARNING, f"two hosts have the name {hello.peer}; {refused_host} is refused")
        if kept is not None:
            self._disputes.pop(hello.peer, None)
            while len(self._disputes) >= DISPUTES_MAX:
                del self._disputes[next(iter(self._disputes))]
            dispute = self._disputes[hello.peer] = _Dispute(kept[0], kept[1], now, refused_host, now)
        assert dispute is not None, "a disconnected host keeps its name only in a dispute"
        dispute.refused_host, dispute.refused_ms = refused_host, now
        return f"another host with the name {hello.peer} is connected from {dispute.remote.host}: {REMEDY}"

    # Another host has this host's name.

    def duplicate_name_seen(self, hello: Hello, remote: HostPort) -> str:
        """Record that another host's Hello has this host's name; return the message for it and for the status.

        Neither host can tell which is the original, so both raise an alarm and close the connection. Each keeps working
        with the remaining hosts if its address allocator already has a ring.
        """
        me, now = self._context.me, self._context.at.mono_ms
        why = f"another host has this host's name {me}: {hello.nickname} at {remote.host}; {REMEDY}"
        if self._duplicate is None:
            self._context.log(LogLevel.WARNING, why)
        self._duplicate = _Duplicate(remote.host, why, now + DISPUTE_MS)
        self._context.reject(why, DISPUTE_MS)
        return why

    def other_name_seen(self, remote: HostPort) -> None:
        """Process a Hello with another name.

        It may come from the host that had this host's name and was given a new one.
        """
        if self._duplicate is not None and self._duplicate.host == remote.host:
            self._duplicate = None
            self._context.reject("", 0)

    def refused_by(self, peer: PeerName, why: str) -> None:
        """Record that a peer refuses this host, because it knows another one of that name."""
        self._refused_by[peer] = why
        self._context.reject(why, DISPUTE_MS)

    def accepted_by(self, peer: PeerName) -> None:
        """Record that a peer talks to this host, so it does not refuse it."""
        self._refused_by.pop(peer, None)
        if self._context.rejection and self._duplicate is None:
            self._context.reject("", 0)

    @property
    def is_refused(self) -> bool:
        """Whether any peer refuses this host."""
        return bool(self._refused_by)

    def problems(self) -> tuple[ReportedProblem, ...]:
        """Return the current disputes, those about this host's own name first."""
        disputes = ((peer, self._dispute(peer)) for peer in tuple(self._disputes))
        duplicate = self._duplicate
        is_there = duplicate is not None and self._context.at.mono_ms < duplicate.until_ms
        own = (
            *((duplicate.why,) if duplicate is not None and is_there else ()),
            *(f"{peer} rejects this host: {why}" for peer, why in self._refused_by.items()),
        )
        others = (
            f"two hosts have the name {peer}: the one at {dispute.remote.host} keeps it here, "
            f"{dispute.refused_host} was refused; {REMEDY}"
            for peer, dispute in disputes
            if dispute is not None
        )
        return tuple(
            # The reason for a rejection arrives from the other host as one text, with or without the remedy.
            ReportedProblem(
                ERROR, "agent", text.removesuffix(REMEDY).rstrip("; "), REMEDY * text.endswith(REMEDY), code=code
            )
            for code, texts in ((Problem.NAME_IN_USE, own), (Problem.NAME_CONFLICT, others))
            for text in texts
        )

    def _dispute(self, peer: PeerName) -> _Dispute | None:
        dispute = self._disputes.get(peer)
        if dispute is not None and self._context.at.mono_ms - dispute.refused_ms >= DISPUTE_MS:
            del self._disputes[peer]
            return None
        return dispute
