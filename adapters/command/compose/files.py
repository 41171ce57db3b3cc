"""Finds a project's files as Compose does, and reads and writes the four of `weave compose-up`.

| `weave.yaml`           | The networks and the placement                                              |
| The host's file        | Which services run here (`host_part.py`), in `HOST_DIRECTORY`               |
| `.env`                 | `COMPOSE_FILE` lists the user's files and these two                         |
| `compose.override.yml` | A guard that Compose reads only if it ignores `.env`, and that makes it fail |

After each single change, `docker compose up` does the old thing, does the new thing, or fails.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path

from adapters.command.compose import env_file
from adapters.command.compose.config import ComposeError, Fields, read_config, to_yaml
from adapters.command.compose.engine import GUARD_VARIABLE, Compose
from adapters.command.compose.host_directory import HOST_DIRECTORY
from adapters.command.compose.plan import Plan
from adapters.command.compose.project import Applied, Stored
from adapters.shared.atomic_file import Access, atomic_update
from adapters.shared.command_line import Failure

SHARED, ENV, GUARD = Path("weave.yaml"), Path(".env"), "compose.override.yml"
MAIN_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_NAMES = (GUARD, "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml")
"""In Compose's order of preference. Source: compose-go, cli/options.go."""
READABLE = 0o644
MARK = "# Written by 'weave compose-"
HEADER = f"""\
{MARK}up'; do not edit. Repeat that command on each host after the Compose file has changed.
# Until then, a new service runs on every host, a removed one makes Compose fail, and none leaves a network.
"""
GUARD_TEXT = f"""\
{MARK}up'. Compose reads this file only if it ignores .env, and would then start all services here.
# Put your own overrides into compose.override.yaml.
x-weave: ${{{GUARD_VARIABLE}:?this project spans hosts. Run Compose in its directory and without --env-file. \
In a new copy, run weave compose-up first}}
"""
UNFINISHED = f"x-weave-unfinished: ${{{GUARD_VARIABLE}:?weave compose-up has not finished. Repeat that command}}\n"


class ProjectFiles:
    """The files of the project around the current directory, which this changes to. Raises: Failure, OSError."""

    def __init__(self, compose: Compose) -> None:
        _refuse_shell_settings()
        os.chdir(_directory())
        os.environ["PWD"] = _logical_directory()
        value, separator = compose.variables(env_file.VARIABLE, "COMPOSE_PATH_SEPARATOR")
        self._separator = separator or ":"
        entries = list(filter(None, value.split(self._separator)))
        self.stored = _read_stored(entries)
        later = entries[entries.index(SHARED.name) :] if SHARED.name in entries else []
        self._superseded = [name for name in later if not _is_ours(name) and _only_scales_to_zero(Path(name))]
        own = [name for name in entries if not self._is_dropped(name)]
        self._are_default = not own or (self.stored.default_files and set(own) <= {*MAIN_NAMES, *OVERRIDE_NAMES})
        self.own = _default_files() if self._are_default else own
        """The user's Compose files."""
        directories = (Path(), Path(os.path.relpath(self.own[0])).parent)
        self._guards = list(dict.fromkeys(path / GUARD for path in directories if ".." not in path.parts))

    def notes(self) -> Iterator[str]:
        """Yield what the user should know about the files."""
        for name in self._superseded:
            yield f"the placement replaces {name}, which you can delete"
        for guard in (guard for guard in self._guards if guard.exists() and not _is_guard(guard)):
            yield (
                f"{guard} is your own, so Compose starts all services here if you run it in a subdirectory or with "
                "--env-file; to prevent that, rename the file to compose.override.yaml, and repeat this command"
            )
        if not ENV.resolve().is_relative_to(Path.cwd()):
            yield f"{ENV} links to {ENV.resolve()}, whose COMPOSE_FILE breaks any other project that reads it"

    def overrides(self, project: str, plan: Plan, *, is_unfinished: bool = False) -> dict[Path, str]:
        """Return the texts of the two files that follow the user's."""
        stored = plan.stored._replace(default_files=self._are_default)
        host_part = to_yaml({"x-weave-host": plan.applied._asdict(), "services": plan.services})
        return {
            SHARED: HEADER + to_yaml({"x-weave": stored._asdict(), "networks": plan.networks}),
            host_file(project): HEADER + UNFINISHED * is_unfinished + host_part,
        }

    def save(self, overrides: dict[Path, str]) -> None:
        """Write the overrides, and make Compose read them."""
        guards = {guard: GUARD_TEXT for guard in self._guards if not os.path.lexists(guard)}
        added = [*(self.own if self._are_default else ()), *map(str, overrides)]
        _write({**guards, **overrides, ENV.resolve(): self._env_with(added)})

    def remove(self, project: str) -> None:
        """Make Compose read only the user's files."""
        text = self._env_with([])
        is_needed = text or ENV.is_symlink() or any(ENV.name in _text(Path(name)) for name in self.own)
        ours = (*filter(_is_guard, self._guards), SHARED, host_file(project))
        _write({ENV.resolve(): text if is_needed else None, **dict.fromkeys(ours)})

    def _env_with(self, added: list[str]) -> str:
        return env_file.with_files(
            _text(ENV), self._separator, lambda it: self._are_default or self._is_dropped(it), added
        )

    def _is_dropped(self, entry: str) -> bool:
        return _is_ours(entry) or entry in self._superseded


def host_file(project: str) -> Path:
    """Return the path of this host's part. Compose allows no separator in a project's name."""
    return HOST_DIRECTORY / f"{project}.yaml"


def read_applied(project: str) -> Applied | None:
    """Return what the last run has applied on this host, if there was one. Raises: Failure."""
    path = host_file(project)
    if path.is_symlink() or not path.is_file():
        return None
    try:
        fields = _document(path)["x-weave-host"]
        placement = {name: list(map(str, hosts)) for name, hosts in fields["placement"].items()}
        positions = {key: {name: int(at) for name, at in it.items()} for key, it in fields["positions"].items()}
        return Applied(str(fields["host"]), placement, positions)
    except (ComposeError, KeyError, TypeError, ValueError, AttributeError):
        raise Failure(f"{path} is damaged: delete it, and repeat this command") from None


def _read_stored(entries: list[str]) -> Stored:
    try:
        document = _document(SHARED) if SHARED.exists() else {}
        fields = dict(document.get("x-weave", {}))
        lists = [fields.get(key, []) for key in ("placement", "separate_volumes")]
        if not all(isinstance(items, list) and all(isinstance(item, str) for item in items) for items in lists):
            raise ValueError
    except (ComposeError, TypeError, ValueError) as error:
        why = error if isinstance(error, ComposeError) else "has an invalid 'x-weave'"
        raise Failure(f"{SHARED} {why}: repair it, or delete it and pass the placement as arguments") from None
    if document.keys() - {"x-weave", "networks", "version"} or (document and not fields and MARK not in _text(SHARED)):
        raise Failure(f"{SHARED} has settings of your own, which this command would replace: move them to another file")
    # Projects may share one `.env` through links.
    named = next((Path(entry).stem for entry in entries if Path(entry).parent == HOST_DIRECTORY), "")
    return Stored(str(fields.get("project", named)), lists[0], lists[1], fields.get("default_files") == "true")


def _refuse_shell_settings() -> None:
    # Tools such as direnv export what `.env` sets.
    if f"{HOST_DIRECTORY}/" in os.environ.get(env_file.VARIABLE, ""):
        del os.environ[env_file.VARIABLE]
    for name in (env_file.VARIABLE, "COMPOSE_ENV_FILES", "COMPOSE_DISABLE_ENV_FILE"):
        if os.environ.get(name, "0").lower() not in ("0", "false"):
            raise Failure(
                f"{name} is set in this shell, so Compose would ignore the placement in {ENV}, and start all services "
                f"here: move your settings into {ENV}, and run 'unset {name}'"
            )


def _directory() -> Path:
    for directory in (Path.cwd(), *Path.cwd().parents):
        if any((directory / name).exists() for name in MAIN_NAMES) or env_file.has_list(_text(directory / ENV)):
            return directory
    return Path.cwd()


def _logical_directory() -> str:
    """Return the current directory as the shell names it, because Compose names a project after a link to it."""
    start = Path(os.environ.get("PWD", "/"))
    return str(next((path for path in (start, *start.parents) if path.resolve() == Path.cwd()), Path.cwd()))


def _default_files() -> list[str]:
    main = [name for name in MAIN_NAMES if Path(name).exists()]
    if not main:
        raise Failure(
            f"there is no compose.yaml in {Path.cwd()} or above: change to the project's directory, or list files of "
            f"other names as COMPOSE_FILE in its {ENV}"
        )
    return main[:1] + [name for name in OVERRIDE_NAMES if Path(name).exists() and not _is_guard(Path(name))][:1]


def _is_ours(entry: str) -> bool:
    return Path(entry).resolve() == SHARED.resolve() or Path(entry).parent == HOST_DIRECTORY


def _is_guard(path: Path) -> bool:
    text = _text(path)
    if GUARD_VARIABLE in text and re.search(r"^(?!x-weave:)\w", text, re.MULTILINE):
        raise Failure(f"Compose never reads what you have added to {path}: move that to compose.override.yaml")
    return GUARD_VARIABLE in text


def _only_scales_to_zero(path: Path) -> bool:
    """Return whether a file is a placement in the form that the manual of 0.9.0 advised."""
    forms = ({"scale": "0"}, {"scale": "0", "network_mode": "none"})
    try:
        document = _document(path)
        return list(document) == ["services"] and all(it in forms for it in document["services"].values())
    except (ComposeError, OSError, AttributeError):
        # Compose reports it.
        return False


def _document(path: Path) -> Fields:
    with path.open("rb") as file:
        document = read_config(file) or {}
    if not isinstance(document, dict):
        raise ComposeError("is not a Compose file")
    return document


def _text(path: Path) -> str:
    return path.read_bytes().decode(errors="surrogateescape") if path.is_file() else ""


def _write(texts: dict[Path, str | None]) -> None:
    """Replace the files that differ, in order. `.env` keeps its owner and mode, and root leaves no file of its own."""
    contents: dict[Path, bytes | None] = {}
    access, directory = {}, Path().stat()
    for path, text in texts.items():
        if text is None or path.is_symlink() or _text(path) != text:
            contents[path] = None if text is None else text.encode(errors="surrogateescape")
        if path == ENV.resolve() and path.exists():
            if not path.is_file():
                raise Failure(f"{ENV} is not a regular file, so it cannot hold COMPOSE_FILE: rename it")
            access[path] = Access((status := path.stat()).st_uid, status.st_gid, stat.S_IMODE(status.st_mode))
        elif os.geteuid() == 0 and path.parent != HOST_DIRECTORY:
            access[path] = Access(directory.st_uid, directory.st_gid, READABLE)
    atomic_update(contents, READABLE, access)
