"""Prints what `weave reset` affects: the agent's preview, and what only this host's files and Docker know."""

import sys

from adapters.command import docker_release, previews, tool_hooks
from adapters.shared.command_line import show
from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.settings import Settings

ROUTE = "/previews/reset"
WITHOUT_AGENT = "No agent is running, so the containers, exports and connections that the reset affects are unknown.\n"
ALWAYS = "  Deleted: this host's weavenet interfaces, firewall rules, journal and saved configuration\n"


def show_dry_run(settings: Settings, *, is_running: bool, is_forced: bool, refusal: str) -> None:
    """Print the preview for `--dry-run`. Raises: Failure."""
    if is_running:
        previews.show_dry_run(ROUTE, is_forced=is_forced, local_part=_local_part(settings))
    else:
        show(WITHOUT_AGENT + _local_part(settings))
    if refusal:
        show(f"The command would be refused, because {refusal}\n")
    show(previews.DRY_RUN_DONE)


def show_before_change(settings: Settings, *, is_running: bool) -> bool:
    """Print the same preview before the real reset; return whether it includes the agent's part."""
    is_complete = is_running and previews.show_before_change(ROUTE)
    show(("" if is_running else WITHOUT_AGENT) + _local_part(settings))
    sys.stdout.flush()
    return is_complete


def _local_part(settings: Settings) -> str:
    plugin = settings.of(PluginOptions)
    networks = "" if plugin is None else docker_release.preview(plugin)
    return f"On this host:\n{tool_hooks.preview_reset()}{networks}{ALWAYS}"
