"""The reference model of the network lock: what operators have issued, and what each host has heard."""

from dataclasses import dataclass, field

from core.ordered_set import OrderedSet
from sim.action import HostIndex


@dataclass(slots=True)
class IssuedInvitation:
    """An invitation that an operator has requested. The host may have refused the request."""

    issuer: HostIndex
    issuer_key: str
    is_reusable: bool
    expires_ms: int = 0
    """On the wall clock; 0 until the issuer has received the request."""
    is_refused: bool = False
    """Whether the issuer has refused the request, or has exited before it responded."""
    used_by: str = ""
    """The first host key whose admission with it has reached a disk."""


@dataclass(slots=True)
class ExpectedLock:
    """The actions in `sim.faults.lock` and the checks in `sim.checks.lock` share this."""

    invitations: dict[str, IssuedInvitation] = field(default_factory=dict)
    """By ID."""
    admitted: OrderedSet[str] = field(default_factory=OrderedSet)
    """The host keys that `weave lock` may have admitted, and those whose admission has reached a disk."""
    entries: dict[int, OrderedSet[str]] = field(default_factory=dict)
    """By host: the keys of the entries of the access list that have ever reached its disk."""
