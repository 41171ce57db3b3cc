"""Formats a service as the command that defines it, so that users can restore a replaced version, or move it."""

import shlex
from collections.abc import Callable, Collection, Iterable

from core.facts.old_records import NO_OLDER_HOST
from core.facts.types import ServiceRecord
from core.services.health_checks import NONE, TCP
from core.services.listen_address import port_text
from core.services.registry import EXPORT, REMOVED
from core.services.status import ServiceStatus


def command_of(record: ServiceRecord, label: Callable[[str], str]) -> str:
    """Return a command that has the same result on every host. `label` returns the display name of a peer."""
    if record.kind == REMOVED:
        return shlex.join(("weave", "service", "rm", record.name))
    return _definition(record, map(label, record.hosts) if record.hosts else ("all",))


def move_advice(service: ServiceRecord | ServiceStatus, lost: Collection[str], label: Callable[[str], str]) -> str:
    """Return how to take a service off some of its hosts, with commands that need no editing."""
    if NO_OLDER_HOST in service.hosts:
        # A complete command would open the port at all addresses.
        return (
            "a host of an earlier release has changed it, and dropped its address and hosts; export it again with "
            f"ADDRESS:{service.port} on an upgraded host"
        )
    remaining = [label(host) for host in service.hosts if host not in lost]
    command = _definition(service, remaining)
    if remaining:
        return f"to serve it only on its other hosts, run '{command}'"
    return f"to move it, run '{command}' on the new host; to remove it, run 'weave service rm {service.name}'"


def _definition(record: ServiceRecord | ServiceStatus, hosts: Iterable[str]) -> str:
    """Without hosts, the command binds the service to the host on which it is run."""
    words = ["weave", "service", record.kind, record.name]
    port = port_text(record.protocol, record.listen_address, record.port)
    if record.kind == EXPORT:
        words.append(port)
        for target in record.targets:
            words += ("--to", target)
    else:
        words += (*record.targets, "--port", port)
    for host in hosts:
        words += ("--on", host)
    if record.check != (TCP if record.protocol == "tcp" else NONE):
        words += ("--check", record.check)
    if record.network:
        words += ("--network", record.network)
    if record.kind == EXPORT:
        # Without an option, the result would depend on the definition that the command replaces.
        words.append("--keep-client-address" if record.keeps_client_address else "--masquerade")
    return shlex.join(words)
