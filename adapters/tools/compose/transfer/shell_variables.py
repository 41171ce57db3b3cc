"""Finds the variables that a project takes from the user's shell. A command that SSH runs reads no profile.

Compose also reads variables for `.env`, `env_file`, `include`, secrets and entries without a value, so no list of its
own is complete. A variable therefore counts as used if the project changes without it.
"""

import os
import re
from collections.abc import Callable, Sequence

from adapters.shared.command_line import Failure
from adapters.tools.compose.survey import read_project
from adapters.tools.compose.workspace import Workspace

NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
OF_THE_HOST = re.compile(r"PATH|HOME|PWD|DOCKER_(CONFIG|CONTEXT|HOST)")
"""Compose needs these to run, and each host has its own."""


def shell_variables(workspace: Workspace) -> dict[str, str]:
    """Return each used variable, with the value that `.env` would give it instead. Raises: Failure."""
    compose, project = workspace.compose, workspace.project

    def changes_without(names: Sequence[str]) -> bool:
        try:
            other = read_project(compose.without(names), workspace.files.own)
        except Failure:
            # One of them is required.
            return True
        return (other.config, other.active) != (project.config, project.active)

    candidates = [name for name in sorted(os.environ) if NAME.fullmatch(name) and not OF_THE_HOST.fullmatch(name)]
    used = _bisect([name for name in candidates if os.environ[name]], changes_without)
    return dict(zip(used, compose.without(used).variables(*used), strict=True)) if used else {}


def _bisect(names: Sequence[str], matter: Callable[[Sequence[str]], bool]) -> list[str]:
    if not names or not matter(names):
        return []
    if len(names) == 1:
        return list(names)
    middle = len(names) // 2
    return _bisect(names[:middle], matter) + _bisect(names[middle:], matter)
