"""The Prometheus metrics at `/metrics`. They keep Weave Net's names, so that existing dashboards continue to work."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from core.health.diagnostic import LEVELS, ReportedProblem
from core.health.drop_counters import Counters
from core.health.problems import Problem
from core.ipam.status import IpamStatus
from core.mesh.status import ConnectionStatus
from core.mesh.transports.transport_selection import TRANSPORTS
from core.views.problem_list import alarms
from core.views.projects.types import PROJECT_STATES
from core.views.routes import own_next_hops
from core.views.status import Status

TRAILING_ZERO = re.compile(rb"(?<=\d)\.0$", re.MULTILINE)
"""Matches the `.0` that Python appends to whole numbers and Go does not."""

Sample = tuple[str, tuple[str, ...], float]
"""The name of a metric, the values of its labels, and its value."""


class Definition(NamedTuple):
    """One metric. It is a counter if its name ends with `_total`, and otherwise a gauge."""

    help: str
    labels: tuple[str, ...] = ()


PEER = ("peer", "nickname")
HOST_METRICS = {
    "weave_build_info": Definition("Always 1; the label is the version of the agent.", ("version",)),
    "weave_connections": Definition("Number of peer-to-peer connections.", ("encryption", "state", "type")),
    "weave_connection_terminations_total": Definition("Number of peer-to-peer connections terminated."),
    "weave_alarms": Definition("Number of active alarms, as listed by `weave status`."),
    "weave_problems": Definition(
        "Number of problems that `weave doctor` gets from the agent. A kind without any has no series.",
        ("check", "kind", "level"),
    ),
    "weave_projects": Definition(
        "Number of Compose projects in the network: `healthy`, `degraded` (with a problem), `down`, or `stopped` "
        "on all hosts.",
        ("state",),
    ),
    "weave_kernel_troubles": Definition("Number of kernel objects that could not be configured."),
    "weave_facts": Definition("Number of live facts stored, from all peers."),
    "weave_dns_entries": Definition("Number of DNS entries registered on this host."),
    "weave_dns_withheld": Definition("Number of DNS entries withheld because their host is unreachable."),
    "weave_dns_forwarded_queries_total": Definition(
        "Queries forwarded to other DNS servers: `answered`, `negative` (NXDOMAIN or no data), `error` (such as "
        "SERVFAIL or REFUSED), `no_response`, or `overload` (rejected at a limit).",
        ("outcome",),
    ),
    "weave_services": Definition("Number of services in the network."),
    "weave_services_silent": Definition("Number of services without a healthy endpoint."),
    "weave_service_endpoints": Definition("Number of healthy service endpoints."),
}
PEER_METRICS = {
    "weave_link_round_trip_seconds": Definition("Median round-trip time to a neighbour in the last 30 seconds.", PEER),
    "weave_link_loss_ratio": Definition("Share of round trips to a neighbour lost in the last five minutes.", PEER),
    "weave_peer_relayed": Definition(
        "1 if traffic to a peer is relayed, and 0 if it is direct. An unreachable peer has no series.", PEER
    ),
    "weave_peer_sent_bytes_total": Definition("Bytes of container traffic sent or relayed to a peer.", PEER),
    "weave_peer_received_bytes_total": Definition("Bytes of container traffic received from a peer.", PEER),
    "weave_peer_path_changes_total": Definition(
        "Number of times that the path to a peer was `lost`, `restored`, or `moved` to another transport or a relay.",
        (*PEER, "change"),
    ),
}
DATAPATH_METRICS = {
    "weave_datapath_drops_total": Definition("Frames dropped by the eBPF programs.", ("reason",)),
    "weave_guard_drops_total": Definition("Unencrypted VXLAN packets dropped by the overlay firewall.", ("hook",)),
    "weave_esp_errors_total": Definition(
        "Packets dropped by the host's IPsec, by counter of `/proc/net/xfrm_stat`.", ("reason",)
    ),
    "weave_sleeve_events_total": Definition("Dropped frames and other exceptional events in the sleeve.", ("what",)),
    "weave_translated_connections": Definition(
        "Connections between containers translated by this host in the last five minutes."
    ),
    "weave_established_connections": Definition(
        "Open TCP connections through services or under policies that were used in the last five minutes."
    ),
    "weave_moved_ports_total": Definition(
        "Connections that got another source port, because a direct connection and one through a service clashed."
    ),
    "weave_sleeve_deaths_total": Definition("Number of unexpected exits of the sleeve process."),
}
IPAM_METRICS = {
    "weave_ips": Definition("Number of IP addresses.", ("state",)),
    "weave_max_ips": Definition("Size of IP address space used by allocator."),
    "weave_range_ips": Definition("Number of IP addresses, by range.", ("range", "state")),
    "weave_ipam_unreachable_count": Definition("Number of unreachable peers."),
    "weave_ipam_unreachable_percentage": Definition("Percentage of all IP addresses owned by unreachable peers."),
    "weave_ipam_idle": Definition("Number of local leases that are not assigned to an interface."),
    "weave_ipam_leaked_found_total": Definition("Number of IP addresses found to be leaked by an earlier agent."),
    "weave_ipam_leaked_freed_total": Definition(
        "Number of leaked IP addresses freed because their container no longer exists."
    ),
    "weave_ipam_pending_allocates": Definition("Number of pending allocates."),
    "weave_ipam_pending_claims": Definition("Number of pending claims."),
}
SECTIONS = (
    ("Host", "", HOST_METRICS),
    (
        "Peers",
        "A figure that is [unknown](../how-to/monitoring.md#link-quality) has no series. In a "
        "[large network](../explanation/transports.md#large-networks), traffic is reported only for neighbours, "
        "`weave_peer_relayed` also for the peers that a NAT keeps from being neighbours, and path changes only from "
        "a peer's first one.",
        PEER_METRICS,
    ),
    ("Datapath", "These have no series while the kernel's counters cannot be read.", DATAPATH_METRICS),
    ("IP address management", "These are absent if the host allocates no addresses.", IPAM_METRICS),
)
"""The title, the introduction and the metrics of each section of the reference page."""


class Metrics:
    """A registry. It is not thread-safe, so each scrape has its own."""

    def __init__(self) -> None:
        self._registry = CollectorRegistry()
        self._collector = _StatusCollector()
        self._registry.register(self._collector)
        ProcessCollector(registry=self._registry)

    def text(
        self, status: Status, problems: Sequence[ReportedProblem], counters: Counters, projects: Sequence[str] = ()
    ) -> bytes:
        """Return all metrics in the Prometheus text format. `projects` has the state of each Compose project."""
        self._collector.status, self._collector.counters = status, counters
        self._collector.problems, self._collector.projects = problems, projects
        return TRAILING_ZERO.sub(b"", generate_latest(self._registry))


def reference_page() -> str:
    """Return `docs/reference/metrics.md`."""
    process = ProcessCollector(registry=None).collect()
    of_process = {family.samples[0].name: Definition(family.documentation) for family in process}
    lines = ["# Metrics", "", "Every agent serves these [Prometheus metrics](../how-to/monitoring.md) at `/metrics`."]
    for title, introduction, definitions in (*SECTIONS, ("Agent process", "", of_process)):
        lines += ["", f"## {title}", "", *((introduction, "") if introduction else ())]
        lines += ["| Metric | Type | Labels | Meaning |", "|---|---|---|---|"]
        for name, definition in definitions.items():
            labels = ", ".join(f"`{label}`" for label in definition.labels)
            lines.append(f"| `{name}` | {_family(name, definition).type} | {labels} | {definition.help} |")
    return "\n".join(lines) + "\n"


class _StatusCollector(Collector):
    def __init__(self) -> None:
        self.status: Status | None = None
        """The current status."""
        self.problems: Sequence[ReportedProblem] = ()
        self.projects: Sequence[str] = ()
        self.counters = Counters()
        """The most recently read counters."""

    def collect(self) -> Iterator[Metric]:
        status = self.status
        if status is None:
            # The registry calls `collect` at registration, to discover the metric names.
            return
        projects = (("weave_projects", (state,), self.projects.count(state)) for state in PROJECT_STATES)
        yield from _families(HOST_METRICS, (*_host_samples(status), *_problem_samples(self.problems), *projects))
        yield from _families(PEER_METRICS, (*_peer_samples(status), *_relayed_samples(status)))
        yield from _families(DATAPATH_METRICS, _datapath_samples(self.counters))
        if status.ipam is not None:
            yield from _families(IPAM_METRICS, _ipam_samples(status.ipam))


def _families(definitions: dict[str, Definition], samples: Iterable[Sample]) -> Iterable[Metric]:
    families = {name: _family(name, definition) for name, definition in definitions.items()}
    for name, labels, value in samples:
        families[name].add_metric(labels, value)
    return families.values()


def _family(name: str, definition: Definition) -> CounterMetricFamily | GaugeMetricFamily:
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    return kind(name, definition.help, labels=definition.labels)


def _host_samples(status: Status) -> Iterator[Sample]:
    yield "weave_build_info", (status.config.version,), 1
    for (state, kind), (plain, encrypted) in sorted(_count(status.mesh.connections).items()):
        yield "weave_connections", ("", state, kind), plain
        yield "weave_connections", ("yes", state, kind), encrypted
    yield "weave_connection_terminations_total", (), status.mesh.terminations
    yield "weave_alarms", (), len(alarms(status))
    yield "weave_kernel_troubles", (), len(status.kernel)
    yield "weave_facts", (), status.facts
    yield "weave_dns_entries", (), sum(entry.peer == status.config.peer for entry in status.names)
    yield "weave_dns_withheld", (), sum(not entry.is_served for entry in status.names)
    for outcome, count in () if status.server is None else status.server.forwarded:
        yield "weave_dns_forwarded_queries_total", (outcome.value,), count
    yield "weave_services", (), len(status.services)
    yield "weave_services_silent", (), sum(not service.answering for service in status.services)
    yield "weave_service_endpoints", (), sum(service.answering for service in status.services)


def _problem_samples(problems: Iterable[ReportedProblem]) -> Iterator[Sample]:
    counts = Counter((problem.what, str(problem.kind), LEVELS[problem.verdict]) for problem in problems)
    return (("weave_problems", labels, count) for labels, count in sorted(counts.items()))


def _peer_samples(status: Status) -> Iterator[Sample]:
    for peer in status.mesh.peers:
        labels, quality = (peer.peer, peer.nickname), status.link_quality.get(peer.peer)
        if quality is not None and quality.round_trip_us is not None:
            yield "weave_link_round_trip_seconds", labels, quality.round_trip_us / 1e6
        if quality is not None and quality.loss is not None:
            yield "weave_link_loss_ratio", labels, round(quality.loss, 6)
        if peer.peer in status.traffic:
            sent, received = status.traffic[peer.peer]
            yield "weave_peer_sent_bytes_total", labels, sent
            yield "weave_peer_received_bytes_total", labels, received
        if (counts := status.path_changes.get(peer.peer)) is not None:
            for change, count in (("lost", counts.lost), ("restored", counts.restored), ("moved", counts.moved)):
                yield "weave_peer_path_changes_total", (*labels, change), count


def _relayed_samples(status: Status) -> Iterator[Sample]:
    """Most peers of a large network are relayed by design, and their series would grow quadratically."""
    hops = own_next_hops(status)
    is_large = len(status.mesh.peers) > status.config.full_mesh_max
    behind_nat = {hidden.peer for hidden in status.mesh.behind_nat}
    for host in (host for host in status.mesh.peers if host.peer in hops):
        is_relayed = hops[host.peer] != host.peer
        if not is_large or not is_relayed or host.peer in behind_nat:
            yield "weave_peer_relayed", (host.peer, host.nickname), int(is_relayed)


def _datapath_samples(counters: Counters) -> Iterator[Sample]:
    if counters.problem and counters == Counters(problem=counters.problem):
        # Nothing was read. Zeros would look like an idle host, and then like an increase of each counter.
        return
    for name, counts in (
        ("weave_datapath_drops_total", counters.programs),
        ("weave_guard_drops_total", counters.guard),
        ("weave_esp_errors_total", counters.esp),
        ("weave_sleeve_events_total", counters.sleeve),
    ):
        yield from ((name, (label,), count) for label, count in counts.items())
    yield "weave_translated_connections", (), counters.translated_connections
    yield "weave_established_connections", (), counters.established_connections
    yield "weave_moved_ports_total", (), counters.moved_ports
    yield "weave_sleeve_deaths_total", (), counters.sleeve_deaths


def _ipam_samples(ipam: IpamStatus) -> Iterator[Sample]:
    yield "weave_ips", ("local-used",), sum(len(cidrs) for _, cidrs in ipam.held)
    yield "weave_max_ips", (), ipam.size
    for part in ipam.parts:
        for state, count in (("total", part.size), ("local-free", part.free), ("local-used", part.used)):
            yield "weave_range_ips", (part.cidr, state), count
    unreachable = [owner for owner in ipam.owners if not owner.is_reachable]
    # Report the worst range. A sum would be dominated by the much larger IPv6 range.
    share = max(
        100 * sum(owner.parts[index][0] for owner in unreachable) / part.size for index, part in enumerate(ipam.parts)
    )
    yield "weave_ipam_unreachable_count", (), len(unreachable)
    yield "weave_ipam_unreachable_percentage", (), share
    yield "weave_ipam_idle", (), sum(len(entry.cidrs) for entry in ipam.idle)
    yield "weave_ipam_leaked_found_total", (), ipam.left_found
    yield "weave_ipam_leaked_freed_total", (), ipam.left_freed
    claims = sum(wait.is_claim for wait in ipam.pending)
    yield "weave_ipam_pending_allocates", (), len(ipam.pending) - claims
    yield "weave_ipam_pending_claims", (), claims


def _count(connections: Iterable[ConnectionStatus]) -> dict[tuple[str, str], tuple[int, int]]:
    """Return the number of unencrypted and of encrypted connections, by state and transport.

    `established` is always present, so that alerts can test for a sum of 0. Other states are omitted when they are
    empty, because scripts for Weave Net treat any line with `failed` as a failure. For the same reason, a target that
    resolves to this host itself is not counted.
    """
    counts = {("established", transport): (0, 0) for transport in TRANSPORTS}
    for connection in connections:
        if connection.code is Problem.OWN_ADDRESS:
            continue
        attributes = dict(connection.attributes)
        key = connection.state, str(attributes.get("name", "unknown"))
        plain, encrypted = counts.get(key, (0, 0))
        is_encrypted = bool(attributes.get("encrypted"))
        counts[key] = plain + (not is_encrypted), encrypted + is_encrypted
    return counts
