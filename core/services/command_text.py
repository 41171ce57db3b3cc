"""Formats a service as the command that defines it, so that users can read a replaced version and bring it back."""

from __future__ import annotations

import shlex
from collections.abc import Callable

from core.facts.types import ServiceRecord
from core.services.health_checks import NONE, TCP
from core.services.registry import EXPORT, REMOVED


def command_of(record: ServiceRecord, label: Callable[[str], str]) -> str:
    """Return a command that has the same result on every host. `label` returns the display name of a peer."""
    if record.kind == REMOVED:
        return shlex.join(("weave", "service", "rm", record.name))
    words, port = ["weave", "service", record.kind, record.name], f"{record.port}/{record.protocol}"
    if record.kind == EXPORT:
        words.append(port)
        for target in record.targets:
            words += ("--to", target)
    else:
        words += (*record.targets, "--port", port)
    for host in map(label, record.hosts) if record.hosts else ("all",):
        words += ("--on", host)
    if record.check != (TCP if record.protocol == "tcp" else NONE):
        words += ("--check", record.check)
    if record.network:
        words += ("--network", record.network)
    return shlex.join(words)
