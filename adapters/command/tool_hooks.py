"""What `weave launch`, `upgrade` and `reset` must do on behalf of a tool.

These commands belong to the network, and so import no tool themselves. This file is part of the entry point, and loads
a tool only when its hook is called.
"""

lazy from adapters.tools.compose import host_directory, stranded_projects


def prepare_for_plugin(docker: str) -> None:
    """Create the directory that `weave compose-up` needs on a host with the Docker plugin. Never fails."""
    host_directory.prepare(docker)


def preview_reset() -> str:
    """Return the lines of a reset's preview that name the placed Compose projects; empty if there is none."""
    return stranded_projects.preview()


def before_reset() -> None:
    """Leave a script for each placed Compose project, which runs it without weavenet. Never fails."""
    stranded_projects.leave_scripts()
