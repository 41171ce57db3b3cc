"""The Prometheus metrics at `/metrics`. They keep Weave Net's names, so that existing dashboards continue to work."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from prometheus_client import CollectorRegistry, ProcessCollector, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from core.health.drop_counters import Counters
from core.health.problems import Problem
from core.mesh.status import ConnectionStatus
from core.mesh.transports.transport_selection import TRANSPORTS
from core.views.status import Status

TRAILING_ZERO = re.compile(rb"(?<=\d)\.0$", re.MULTILINE)
"""Matches the `.0` that Python appends to whole numbers and Go does not."""


class _StatusCollector(Collector):
    def __init__(self) -> None:
        self.status: Status | None = None
        """The current status."""
        self.counters = Counters()
        """The most recently read counters."""

    def collect(self) -> Iterator[Metric]:
        status = self.status
        if status is None:
            # The registry calls `collect` at registration, to discover the metric names.
            return
        mesh, ipam = status.mesh, status.ipam
        connections = GaugeMetricFamily(
            "weave_connections", "Number of peer-to-peer connections.", labels=["encryption", "state", "type"]
        )
        for (state, kind), (plain, encrypted) in sorted(_count(mesh.connections).items()):
            connections.add_metric(["", state, kind], plain)
            connections.add_metric(["yes", state, kind], encrypted)
        yield connections
        yield CounterMetricFamily(
            "weave_connection_terminations", "Number of peer-to-peer connections terminated.", mesh.terminations
        )
        yield GaugeMetricFamily(
            "weave_alarms", "Number of active alarms, as listed by `weave status`.", len(status.alarms)
        )
        yield GaugeMetricFamily(
            "weave_kernel_troubles", "Number of kernel objects that could not be configured.", len(status.kernel)
        )
        yield GaugeMetricFamily("weave_facts", "Number of live facts stored, from all peers.", status.facts)
        local_entries = sum(entry.peer == status.config.peer for entry in status.names)
        yield GaugeMetricFamily("weave_dns_entries", "Number of DNS entries.", local_entries)
        withheld = sum(not entry.is_present for entry in status.names)
        yield GaugeMetricFamily(
            "weave_dns_withheld", "Number of DNS entries withheld because their host is unreachable.", withheld
        )
        unhealthy = sum(not service.answering for service in status.services)
        yield GaugeMetricFamily("weave_services", "Number of services in the network.", len(status.services))
        yield GaugeMetricFamily("weave_services_silent", "Number of services without a healthy endpoint.", unhealthy)
        healthy = sum(service.answering for service in status.services)
        yield GaugeMetricFamily("weave_service_endpoints", "Number of healthy service endpoints.", healthy)
        yield from self._drops()
        if ipam is None:
            return
        ips = GaugeMetricFamily("weave_ips", "Number of IP addresses.", labels=["state"])
        ips.add_metric(["local-used"], sum(len(cidrs) for _, cidrs in ipam.held))
        yield ips
        yield GaugeMetricFamily("weave_max_ips", "Size of IP address space used by allocator.", ipam.size)
        ranges = GaugeMetricFamily("weave_range_ips", "Number of IP addresses, by range.", labels=["range", "state"])
        for part in ipam.parts:
            for state, count in (("total", part.size), ("local-free", part.free), ("local-used", part.used)):
                ranges.add_metric([part.cidr, state], count)
        yield ranges
        unreachable = [owner for owner in ipam.owners if not owner.is_reachable]
        # Report the worst range. A sum would be dominated by the much larger IPv6 range.
        share = max(
            100 * sum(owner.parts[index][0] for owner in unreachable) / part.size
            for index, part in enumerate(ipam.parts)
        )
        yield GaugeMetricFamily("weave_ipam_unreachable_count", "Number of unreachable peers.", len(unreachable))
        yield GaugeMetricFamily(
            "weave_ipam_unreachable_percentage", "Percentage of all IP addresses owned by unreachable peers.", share
        )
        idle = sum(len(entry.cidrs) for entry in ipam.idle)
        yield GaugeMetricFamily(
            "weave_ipam_idle", "Number of local leases that are not assigned to an interface.", idle
        )
        yield CounterMetricFamily(
            "weave_ipam_leaked_found", "Number of IP addresses found to be leaked by an earlier agent.", ipam.left_found
        )
        yield CounterMetricFamily(
            "weave_ipam_leaked_freed",
            "Number of leaked IP addresses freed because their container no longer exists.",
            ipam.left_freed,
        )
        claims = sum(wait.is_claim for wait in ipam.pending)
        yield GaugeMetricFamily(
            "weave_ipam_pending_allocates", "Number of pending allocates.", len(ipam.pending) - claims
        )
        yield GaugeMetricFamily("weave_ipam_pending_claims", "Number of pending claims.", claims)

    def _drops(self) -> Iterator[Metric]:
        counters = self.counters
        for name, help_text, label, values in (
            ("weave_datapath_drops", "Frames dropped by the eBPF programs.", "reason", counters.programs),
            ("weave_guard_drops", "Unencrypted VXLAN packets dropped by the overlay firewall.", "hook", counters.guard),
            (
                "weave_sleeve_events",
                "Dropped frames and other exceptional events in the sleeve.",
                "what",
                counters.sleeve,
            ),
        ):
            family = CounterMetricFamily(name, help_text, labels=[label])
            for value, count in values.items():
                family.add_metric([value], count)
            yield family
        yield GaugeMetricFamily(
            "weave_translated_connections",
            "Connections between containers translated by this host in the last five minutes.",
            counters.translated_connections,
        )
        yield CounterMetricFamily(
            "weave_sleeve_deaths", "Number of unexpected exits of the sleeve process.", counters.sleeve_deaths
        )


class Metrics:
    """The registry of one agent."""

    def __init__(self) -> None:
        self._registry = CollectorRegistry()
        self._collector = _StatusCollector()
        self._registry.register(self._collector)
        ProcessCollector(registry=self._registry)

    def text(self, status: Status, counters: Counters) -> bytes:
        """Return all metrics in the Prometheus text format."""
        self._collector.status, self._collector.counters = status, counters
        return TRAILING_ZERO.sub(b"", generate_latest(self._registry))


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
