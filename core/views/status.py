"""Defines the data type for a host's status, for `weave status`, `weave ps`, `weave report`, metrics and the web UI.

`Replica.describe` produces the current status, and `core.views.past_status` a past one. Callers do the formatting.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from core.attach.status import AttachmentStatus
from core.config import Config
from core.dns.status import DnsServerStatus, NameStatus
from core.health.diagnostic import ERROR, ReportedProblem
from core.health.link_quality import LinkQuality
from core.ipam.status import IpamStatus
from core.kernel.pair_mtus import MtuMismatch
from core.kernel.reconciler import FailingOperation
from core.membership.lock.status import MembershipStatus
from core.mesh.status import MeshStatus
from core.mesh.transports.path_changes import PathCounts
from core.policy.status import PolicyStatus
from core.registers.conflicts import Conflict
from core.services.status import ServiceStatus
from core.types import PeerName


@dataclass(frozen=True, slots=True)
class Status:
    """The status of one host."""

    config: Config
    incarnation: int
    """The incarnation of its fact stream."""
    mesh: MeshStatus
    """Peers and connections."""
    ipam: IpamStatus | None
    """The IPAM status, or None if allocation is disabled."""
    attachments: tuple[AttachmentStatus, ...]
    """By container and interface."""
    names: tuple[NameStatus, ...]
    """All DNS records, sorted by name."""
    services: tuple[ServiceStatus, ...]
    """Sorted by name."""
    kernel: tuple[FailingOperation, ...]
    """Kernel operations that are failing."""
    disk: str
    """Why changes cannot be saved; empty when they can."""
    origins: int
    """Number of fact streams."""
    facts: int
    """Number of live facts."""
    digest: str
    """Fingerprint of the whole store in hex; equal on hosts that have converged."""
    problems: tuple[ReportedProblem, ...]
    """What the components report. `core.views.problem_list` adds what follows from the other fields."""
    kept: tuple[str, ...] = ()
    """Exited Docker containers with state to restore at their next start; see
    `core.persistence.saved_container_settings`."""
    policy: PolicyStatus | None = None
    """Network policy; None if there is none."""
    conflicts: tuple[Conflict, ...] = ()
    """The policies, namespaces and services with different, concurrent writes."""
    workloads: Mapping[str, str] = field(default_factory=dict)
    """The `namespace/name` of all Kubernetes pods, by container ID."""
    membership: MembershipStatus | None = None
    """The network lock; None on a host without a key in a network that has never been locked."""
    path_changes: Mapping[PeerName, PathCounts] = field(default_factory=dict)
    """How often the path to each peer has changed."""
    mtu_mismatches: tuple[MtuMismatch, ...] = ()
    """As of the last dump of each interface."""
    server: DnsServerStatus | None = None
    """The status of the DNS server, which the I/O layer fills in."""
    link_quality: Mapping[PeerName, LinkQuality] = field(default_factory=dict)
    """The measurements of the links to neighbours, as far as they are known. The I/O layer fills them in."""
    traffic: Mapping[PeerName, tuple[int, int]] = field(default_factory=dict)
    """The bytes sent to and received from other hosts, over any route. The I/O layer fills them in."""

    @property
    def alarms(self) -> tuple[str, ...]:
        """The errors among `problems`, one line each."""
        return tuple(problem.text for problem in self.problems if problem.verdict == ERROR)
