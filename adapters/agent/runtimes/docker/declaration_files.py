"""Reads the declarations that `weave compose-up` leaves on this host, and reports them when they change.

Docker's group may write to the directory, so no link is followed, and a bad file costs only its own project.
"""

from __future__ import annotations

import asyncio
import os
import re
import stat
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from adapters.shared import declaration_line
from core.containers.description import Declaration
from core.defaults import COMPOSE_DIRECTORY
from core.events import ProjectsDeclared

POLL_S = 2.0
PROJECTS_MAX = 256
"""More than fit among a host's records, with their containers."""
FILE_NAME = re.compile(r"([a-z0-9][a-z0-9_-]{0,199})\.yaml")
"""Compose allows no other characters in a project's name."""


async def watch_declarations(report: Callable[[ProjectsDeclared], None]) -> None:
    """Report all declarations at the start and after each change, until cancelled."""
    files, reported = DeclarationFiles(Path(COMPOSE_DIRECTORY)), None
    while True:
        if (found := files.read()) != reported:
            report(ProjectsDeclared(reported := found))
        await asyncio.sleep(POLL_S)


class DeclarationFiles:
    """The files of one directory. One is read again only when its status has changed."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._known: dict[tuple[str, int, int], Declaration] = {}
        """By name, inode and time of the last change."""

    def read(self) -> tuple[Declaration, ...]:
        """Return a declaration for each file, by project."""
        try:
            names = sorted(os.listdir(self._directory))
        except (FileNotFoundError, NotADirectoryError):
            names = []
        except OSError as error:
            unreadable = f"cannot be read ({error.strerror})"
            return tuple(Declaration(known.project, error=unreadable) for known in self._known.values())
        known = {}
        for number, match in enumerate(filter(None, map(FILE_NAME.fullmatch, names))):
            if number > PROJECTS_MAX:
                break
            try:
                status = (self._directory / match[0]).lstat()
            except OSError:
                # It has been removed meanwhile.
                continue
            key = match[0], status.st_ino, status.st_ctime_ns
            if number == PROJECTS_MAX:
                known[match[0], 0, 0] = Declaration(match[1], error=f"is beyond the limit of {PROJECTS_MAX} projects")
            else:
                known[key] = self._known.get(key) or self._read_file(match[1], status)
        self._known = known
        return tuple(known.values())

    def _read_file(self, project: str, status: os.stat_result) -> Declaration:
        if not stat.S_ISREG(status.st_mode):
            return Declaration(project, error="is not in a regular file")
        try:
            fd = os.open(self._directory / f"{project}.yaml", os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
            with open(fd, "rb") as file:
                line = file.readline(declaration_line.LINE_SIZE_MAX + 1)
        except OSError as error:
            return Declaration(project, error=f"cannot be read ({error.strerror})")
        declaration = declaration_line.decode(project, line)
        return replace(declaration, applied_ms=max(0, status.st_mtime_ns // 1_000_000) if declaration.placement else 0)
