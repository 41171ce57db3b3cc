"""The agent's part in `weave import`, which migrates a Docker host from Weave Net (`adapters/tools/migration/`)."""

from collections.abc import Callable
from functools import partial

from adapters.agent.part import AgentPart, StartError
from adapters.agent.watchers.underlay_watch import PeriodicJob
from adapters.shared.options.settings import Settings
from adapters.shared.weave_net.handover import await_turn
from core.health.problems import Problem
from core.log_level import WriteLog


def await_import(settings: Settings, preload: Callable[[], None]) -> None:
    """If `weave import` is launching this agent, wait until it has stopped Weave Net. Raises: StartError."""
    if not await_turn(settings.runtime, preload):
        raise StartError("'weave import' exited before it stopped Weave Net")


def import_parts(settings: Settings, keep_dns_rules: Callable[[str], str], log: WriteLog) -> list[AgentPart]:
    """Return the components of a host that was imported; none for any other host."""
    config = settings.config
    if not config.seed.is_imported or not config.dns or config.is_node:
        return []
    check = partial(keep_dns_rules, settings.dns_server.docker_bridge)
    return [PeriodicJob("keeping Weave Net's firewall rules for DNS", Problem.MIGRATION, check, 30, log)]
