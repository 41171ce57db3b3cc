"""Finds a project's files as Compose does, and reads and writes the four of `weave compose-up`.

| `weave.yaml`           | The networks and the placement                                              |
| The host's file        | Which services run here (`host_part.py`), in `HOST_DIRECTORY`               |
| `.env`                 | `COMPOSE_FILE` lists the user's files and these two                         |
| `compose.override.yml` | A guard that Compose reads only if it ignores `.env`, and that makes it fail |

After each single change, `docker compose up` does the old thing, does the new thing, or fails.
"""

import os
import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from adapters.shared import declaration_line
from adapters.shared.atomic_file import Access, atomic_update
from adapters.shared.command_line import Failure
from adapters.tools.compose import env_file, env_update
from adapters.tools.compose.config import ComposeError, Fields, read_config, to_yaml
from adapters.tools.compose.declaration import digest_of
from adapters.tools.compose.disk_errors import check_not_read_only
from adapters.tools.compose.engine import GUARD_VARIABLE, Compose, run
from adapters.tools.compose.host_directory import HOST_DIRECTORY, SHARED, host_file, last_start_file
from adapters.tools.compose.old_files import has_manual_list, is_manual_placement
from adapters.tools.compose.stored import (
    APPLIED_KEY,
    STORED_KEY,
    Applied,
    Contents,
    Stored,
    applied_fields,
    parse_applied,
    parse_stored,
    stored_fields,
)
from core.compose.job_releases import Release, entries_of, release_of
from core.containers.description import ClaimedService, Declaration

ENV, GUARD, OWN_OVERRIDE = Path(".env"), "compose.override.yml", "compose.override.yaml"
MAIN_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_NAMES = (GUARD, OWN_OVERRIDE, "docker-compose.override.yml", "docker-compose.override.yaml")
"""In Compose's order of preference. Source: compose-go, cli/options.go."""
SEPARATOR_VARIABLE = "COMPOSE_PATH_SEPARATOR"
READABLE = 0o644
MARK = "# Written by 'weave compose-"
HEADER = f"""\
{MARK}up'; do not edit. Repeat that command on each host after the Compose file has changed.
# Until then, a new service runs on every host, a removed one makes Compose fail, and none leaves a network.
"""
GUARD_TEXT = f"""\
{MARK}up'. Compose reads this file only if it ignores .env, and would then start all services here.
# Put your own overrides into {OWN_OVERRIDE}, and repeat that command.
x-weave: ${{{GUARD_VARIABLE}:?this project spans hosts. Run Compose in its directory and without --env-file. \
In a new copy, run weave compose-up first. If you have uninstalled weavenet, delete this file}}
"""
UNFINISHED = f"x-weave-unfinished: ${{{GUARD_VARIABLE}:?weave compose-up has not finished. Repeat that command}}\n"
RELEASE_SIZE_MAX = 512
"""Bytes that a release adds to the declaration once it has started: digests, and the names of a file and a job."""


class ProjectFiles:
    """The files of the project around the current directory, which this changes to. Raises: Failure, OSError."""

    def __init__(self, compose: Compose) -> None:
        enter_project_directory()
        value, separator = _list_of_files(compose)
        self._separator = separator or ":"
        entries = list(filter(None, value.split(self._separator)))
        self.stored, self.stored_networks = _read_shared(entries)
        later = entries[entries.index(SHARED.name) :] if SHARED.name in entries else []
        self._superseded = [name for name in later if not _is_ours(name) and _only_scales_to_zero(Path(name))]
        own = [name for name in entries if not self._is_dropped(name)]
        self._are_default = not own or (self.stored.default_files and set(own) <= {*MAIN_NAMES, *OVERRIDE_NAMES})
        if has_manual_list(later, self.stored) and own[:1] and own[0] in MAIN_NAMES:
            self._are_default = own == _default_files()
        self.own = _default_files() if self._are_default else own
        """The user's Compose files."""
        self.main_text = _text(Path(self.own[0]))
        directories = (Path(), Path(os.path.relpath(self.own[0])).parent)
        self._guards = list(dict.fromkeys(path / GUARD for path in directories if ".." not in path.parts))

    def notes(self) -> Iterator[str]:
        """Yield what the user should know about the files."""
        for name in self._superseded:
            yield f"the placement replaces {name}, which you can delete"
        for guard in (guard for guard in self._guards if guard.exists() and not _is_guard(guard)):
            yield (
                f"{guard} is your own, so Compose starts all services here if you run it in a subdirectory or with "
                f"--env-file; to prevent that, {self._how_to_vacate(guard)}, and repeat this command"
            )
        if Path(OWN_OVERRIDE).exists() and Path(OWN_OVERRIDE) not in map(Path, self.own):
            yield f"Compose does not read {OWN_OVERRIDE}; if it should, list it in {env_file.VARIABLE} in {ENV}"
        if not ENV.resolve().is_relative_to(Path.cwd()):
            yield f"{ENV} links to {ENV.resolve()}, whose COMPOSE_FILE breaks any other project that reads it"
        if untracked := _untracked([str(SHARED), *map(str, self._guards)]):
            yield (
                f"commit {' and '.join(untracked)} to git, so that a clean checkout keeps the placement, and "
                "'docker compose up' fails there instead of starting all services"
            )

    def is_replaced(self, entry: str) -> bool:
        """Return whether a file is one of ours, or one that the placement supersedes."""
        path = Path(entry)
        is_listed = path.resolve() in (Path(name).resolve() for name in self._superseded)
        return _is_ours(entry) or is_listed or (path.name == GUARD and _is_guard(path))

    def overrides(self, project: str, contents: Contents, *, is_unfinished: bool = False) -> dict[Path, str]:
        """Return the texts of the two files that follow the user's."""
        stored = replace(contents.stored, default_files=self._are_default)
        host_part = to_yaml({APPLIED_KEY: applied_fields(contents.applied), "services": contents.services})
        line = ""
        if contents.declaration is not None:
            new, before = contents.declaration, read_declaration(project)
            releases = entries_of(new, before, {})
            line = declaration_line.encode(replace(new, file=before.file, digest=before.digest, job_releases=releases))
        return {
            SHARED: HEADER + to_yaml({STORED_KEY: stored_fields(stored), "networks": contents.networks}),
            host_file(project): line + HEADER + UNFINISHED * is_unfinished + host_part,
        }

    def save(self, overrides: dict[Path, str]) -> None:
        """Write the overrides, and make Compose read them."""
        text = self._env_for(overrides)
        _check_env(text)
        _write({**self._missing_guards(), **overrides})
        _write_env(text)

    def is_saved(self, overrides: dict[Path, str]) -> bool:
        """Return whether `save` would change nothing."""
        has_overrides = all(_text(path) == text and not path.is_symlink() for path, text in overrides.items())
        return has_overrides and not self._missing_guards() and self._env_for(overrides) == _text(ENV)

    def is_recorded(self, project: str) -> bool:
        """Return whether `record_version` would change nothing."""
        declaration = read_declaration(project)
        return (declaration.file, declaration.digest) == (Path(self.own[0]).name, self._digest)

    def record_version(self, project: str) -> None:
        """Put the digest of the main Compose file into the declaration. Hosts may each have their own overrides."""
        _write_declaration(replace(read_declaration(project), file=Path(self.own[0]).name, digest=self._digest))

    def release_of(self, image: str, repo_digests: Iterable[str]) -> Release:
        """Return the release of a job that is started from these files."""
        return release_of(Path(self.own[0]).name, self._digest, image, repo_digests)

    def record_jobs(self, project: str, started: Mapping[str, Release]) -> None:
        """Put the releases of the jobs that have just been started into the declaration."""
        declaration = read_declaration(project)
        _write_declaration(replace(declaration, job_releases=entries_of(declaration, declaration, started)))

    def remove(self, project: str) -> None:
        """Make Compose read only the user's files."""
        text = self._env_with([])
        is_needed = text or ENV.is_symlink() or any(ENV.name in _text(Path(name)) for name in self.own)
        if is_needed:
            _write_env(text)
        else:
            _write({ENV: None})
        _write(dict.fromkeys((*filter(_is_guard, self._guards), SHARED, last_start_file(project), host_file(project))))

    def snapshot(self, project: str) -> dict[Path, str | None]:
        """Return the text of each file that `save` may change; None if it does not exist."""
        paths = (ENV, SHARED, host_file(project), *self._guards)
        return {path: _text(path) if path.exists() else None for path in paths}

    def restore(self, snapshot: dict[Path, str | None]) -> None:
        """Undo `save`, also one that has failed halfway."""
        if (text := snapshot[ENV]) is None:
            _write({ENV.resolve(): None})
        else:
            _write_env(text)
        _write({path: text for path, text in snapshot.items() if path != ENV and _text(path) != (text or "")})

    @cached_property
    def _digest(self) -> str:
        return digest_of(self.main_text.encode(errors="surrogateescape"))

    def _missing_guards(self) -> dict[Path, str]:
        return {guard: GUARD_TEXT for guard in self._guards if not os.path.lexists(guard)}

    def _env_for(self, overrides: dict[Path, str]) -> str:
        return self._env_with([*(self.own if self._are_default else ()), *map(str, overrides)])

    def _env_with(self, added: list[str]) -> str:
        return env_file.with_files(
            _text(ENV), self._separator, lambda it: self._are_default or self._is_dropped(it), added
        )

    def _is_dropped(self, entry: str) -> bool:
        return _is_ours(entry) or entry in self._superseded

    def _how_to_vacate(self, guard: Path) -> str:
        successor = guard.with_name(OWN_OVERRIDE)
        action = f"merge it into {successor} and delete it" if successor.exists() else f"rename it to {successor}"
        is_listed = not self._are_default and guard in map(Path, self.own)
        return f"{action}, change its name in {env_file.VARIABLE} in {ENV}" if is_listed else action


def enter_project_directory() -> None:
    """Change to the directory of the project around the current one. Raises: Failure, OSError."""
    _refuse_shell_settings()
    os.chdir(_directory())
    os.environ["PWD"] = _logical_directory()


def check_size(declaration: Declaration) -> None:
    """Fail if the agent could not read a declaration, and would then check no start of the project."""
    # The whole run has a release, and so has each job.
    size = len(declaration_line.encode(declaration)) + RELEASE_SIZE_MAX * (1 + len(declaration.jobs))
    if size > declaration_line.LINE_SIZE_MAX:
        raise Failure(
            f"the placement of {declaration.project} is too large for the agent ({size:,} bytes; the limit is "
            f"{declaration_line.LINE_SIZE_MAX:,}), so nothing was changed. It lists each service, and each path with "
            "data: mount a common parent directory instead of many paths, or split the project"
        )


def read_applied(project: str) -> Applied | None:
    """Return what the last run has applied on this host, if there was one. Raises: Failure."""
    path = host_file(project)
    if path.is_symlink() or not path.is_file():
        return None
    try:
        fields = _document(path)[APPLIED_KEY]
        applied = parse_applied(fields, fields)
        # Only the keys of a later version need YAML's own types, and parsing is slow.
        return parse_applied(fields, _document(path, guesses_types=True)[APPLIED_KEY]) if applied.unknown else applied
    except ComposeError, KeyError, TypeError, ValueError, AttributeError:
        raise Failure(f"{path} is damaged: delete it, and repeat this command") from None


def read_claimed(project: str) -> tuple[ClaimedService, ...]:
    """Return what the last run has claimed for this host."""
    return read_declaration(project).claims


def read_declaration(project: str) -> Declaration:
    """Return the first line of this host's file."""
    line = _text(host_file(project)).partition("\n")[0]
    return declaration_line.decode(project, line.encode(errors="surrogateescape"))


def _write_declaration(declaration: Declaration) -> None:
    """Replace the first line of this host's file, unless another run has removed the placement meanwhile."""
    if declaration.placement:
        path = host_file(declaration.project)
        _write({path: declaration_line.encode(declaration) + _text(path).partition("\n")[2]})


def _list_of_files(compose: Compose) -> list[str]:
    """Return `COMPOSE_FILE` and its separator, which may be empty."""
    text, names = _text(ENV), (env_file.VARIABLE, SEPARATOR_VARIABLE)
    is_set_elsewhere = SEPARATOR_VARIABLE in text or any(name in os.environ for name in names)
    value = None if is_set_elsewhere else env_file.plain_list(text)
    return compose.variables(*names) if value is None else [value, ""]


def _read_shared(entries: list[str]) -> tuple[Stored, Fields]:
    """Return the choices and the networks in `weave.yaml`."""
    try:
        document, typed = (_document(SHARED, guesses_types=it) if SHARED.exists() else {} for it in (False, True))
        fields = dict(document.get(STORED_KEY, {}))
        stored = parse_stored(fields, dict(typed.get(STORED_KEY, {})))
        networks = {key: dict(network or {}) for key, network in dict(document.get("networks") or {}).items()}
    except (ComposeError, TypeError, ValueError) as error:
        why = error if isinstance(error, ComposeError) else f"has an invalid '{STORED_KEY}' or 'networks'"
        raise Failure(f"{SHARED} {why}: repair it, or delete it and pass the placement as arguments") from None
    is_foreign = document and not fields and MARK not in _text(SHARED)
    if document.keys() - {STORED_KEY, "networks", "version"} or is_foreign:
        raise Failure(f"{SHARED} has settings of your own, which this command would replace: move them to another file")
    # Projects may share one `.env` through links.
    named = next((Path(entry).stem for entry in entries if Path(entry).parent == HOST_DIRECTORY), "")
    return replace(stored, project=stored.project or named), networks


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
        has_list = env_update.is_interrupted(directory / ENV) or env_file.has_list(_text(directory / ENV))
        if any((directory / name).exists() for name in MAIN_NAMES) or has_list:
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


def _untracked(names: list[str]) -> list[str]:
    """Return the files that the git work tree around the project does not track; none if there is no such tree."""
    if not any(os.path.exists(directory / ".git") for directory in (Path.cwd(), *Path.cwd().parents)):
        return []
    try:
        tracked = run("git", "ls-files", "-z", "--", *names).split("\0")
    except Failure:
        # Git is not installed, or refuses another user's repository.
        return names
    return [name for name in names if name not in tracked]


def _is_ours(entry: str) -> bool:
    return Path(entry).resolve() == SHARED.resolve() or Path(entry).parent == HOST_DIRECTORY


def _is_guard(path: Path) -> bool:
    text = _text(path)
    if GUARD_VARIABLE in text and re.search(r"^(?!x-weave:)\w", text, re.MULTILINE):
        raise Failure(f"Compose never reads what you have added to {path}: move that to {OWN_OVERRIDE}")
    return GUARD_VARIABLE in text


def _only_scales_to_zero(path: Path) -> bool:
    try:
        return is_manual_placement(_document(path))
    except ComposeError, OSError:
        # Compose reports it.
        return False


def _document(path: Path, *, guesses_types: bool = False) -> Fields:
    with path.open("rb") as file:
        document = read_config(file, guesses_types=guesses_types) or {}
    if not isinstance(document, dict):
        raise ComposeError("is not a Compose file")
    return document


def _text(path: Path) -> str:
    return path.read_bytes().decode(errors="surrogateescape") if path.is_file() else ""


def _write(texts: dict[Path, str | None]) -> None:
    """Replace the files that differ, in order. Root leaves no file of its own in the project's directory."""
    contents: dict[Path, bytes | None] = {}
    access, directory = {}, Path().stat()
    for path, text in texts.items():
        if text is None or path.is_symlink() or _text(path) != text:
            contents[path] = None if text is None else text.encode(errors="surrogateescape")
        if os.geteuid() == 0 and path.parent != HOST_DIRECTORY:
            access[path] = Access(directory.st_uid, directory.st_gid, READABLE)
    atomic_update(contents, READABLE, access)


def _check_env(text: str) -> None:
    """Fail if `.env` cannot take this text, before any other file is written."""
    path = ENV.resolve()
    if path.exists() and not path.is_file():
        raise Failure(f"{ENV} is not a regular file, so it cannot hold COMPOSE_FILE: rename it")
    if path.exists() and _text(path) != text and not (env_update.is_replaceable(path) or os.access(path, os.W_OK)):
        check_not_read_only(path)
        raise Failure(f"cannot write {path}, which must list the placement: make it writable, or use sudo")


def _write_env(text: str) -> None:
    """Change only the contents of `.env`, which holds secrets: it keeps its link, owner, mode and ACL."""
    path, contents = ENV.resolve(), text.encode(errors="surrogateescape")
    if not path.exists():
        _write({path: text})
    elif _text(path) == text:
        return
    elif env_update.is_replaceable(path):
        status = path.stat()
        atomic_update(
            {path: contents}, access={path: Access(status.st_uid, status.st_gid, stat.S_IMODE(status.st_mode))}
        )
    else:
        env_update.write_in_place(ENV, contents)
