"""Lists the agent's components that follow Docker's containers."""

from __future__ import annotations

from adapters.agent.children.discovery import discovery
from adapters.agent.dns.relays import Relays
from adapters.agent.part import AgentPart
from adapters.agent.runtimes.docker.containers import DockerContainers
from adapters.agent.runtimes.docker.gateway_rules import SetRules
from adapters.agent.runtimes.docker.watcher import Report
from adapters.shared.options.settings import Settings
from core.log_level import WriteLog
from core.replica import Replica


def container_parts(
    settings: Settings,
    replica: Replica,
    report: Report,
    log: WriteLog,
    relays: Relays | None,
    *,
    set_gateway_rules: SetRules,
) -> list[AgentPart]:
    """Return the components."""
    return [
        DockerContainers(settings, replica, report, log, relays, set_gateway_rules=set_gateway_rules),
        discovery(settings, report, log),
    ]
