"""Writes the commands with which the user takes a service's data along. It performs no I/O.

No command overwrites files or merges into them: a copy refuses a target that has any, and a separate command sets them
aside. Volumes and directories are copied through Docker, which needs no root and keeps the numeric owners.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import PurePath

from adapters.command.compose.data import Kind, Storage
from adapters.command.compose.moves import Move
from adapters.command.compose.project import listed

REFUSE = "echo the target has files && exit 1"
ASIDE = ".old-$(date +%s)"
"""The suffix of what is set aside, which the user's shell expands."""


def advice_for(move: Move, project: str) -> Iterator[str]:
    """Yield the lines that say how to keep the right data through a move."""
    evidence, targets = move.change.evidence, listed(move.change.hosts)
    service = evidence.service
    # A stopped container, or an old placement, says less than a container that runs.
    sources = (move.sources & evidence.running) or (move.sources & evidence.with_container) or move.sources
    if move.is_duplicate:
        yield f"To keep one copy of the data, place {service} only on the host that has it."
    elif move.targets_have_it:
        yield (
            f"Copy nothing: the data on {targets} stays in use, and that on {listed(sources)} stays there unused. "
            f"If you need the latter, place {service} there instead."
        )
    elif len(sources) > 1 or len(move.change.hosts) > 1:
        yield f"Several hosts have data of {service}: first place it on the one whose data you want to keep."
    elif not evidence.storage or not all(storage.source for storage in evidence.storage):
        yield f"Run this command on {listed(sources)} first, which prints how to take the data of {service} along."
    else:
        yield from _copy_steps(move, project, listed(sources), targets)


def _copy_steps(move: Move, project: str, source: str, target: str) -> Iterator[str]:
    evidence = move.change.evidence
    copies = {storage: _destination(storage, project, evidence.service) for storage in evidence.storage}
    yield f"To take the data of {evidence.service} along, run this on {source}, with its SSH name for {target}:"
    if containers := [container.name for container in evidence.containers if container.host == source]:
        yield f"  {shlex.join(('docker', 'stop', *containers))}"
    for storage, destination in copies.items():
        yield f"  {_copy(storage, destination, target)}"
    for storage, destination in copies.items():
        if storage.kind is Kind.ANONYMOUS:
            yield f"Then add the volume {destination} to the Compose file, under that 'name', at {storage.target}."
    if any(storage.kind in (Kind.DIRECTORY, Kind.FILE) for storage in copies):
        yield "Adjust the paths if the project's directory differs between the hosts."
    yield (
        f"The copy refuses a target that has files. To use those, copy nothing. To replace them, stop all that uses "
        f"them, and first set them aside on {target}:"
    )
    for storage, destination in copies.items():
        yield f"  {_set_aside(storage.kind, destination)}"


def _destination(storage: Storage, project: str, service: str) -> str:
    """Return the volume or path on the new host. An anonymous volume cannot be filled before its container exists."""
    if storage.kind is not Kind.ANONYMOUS:
        return storage.source
    return f"{project}_{'-'.join((service, *re.findall('[A-Za-z0-9]+', storage.target)))}"


def _copy(storage: Storage, destination: str, host: str) -> str:
    if storage.kind is Kind.FILE:
        path = PurePath(storage.source)
        source = destination = str(path.parent)
        member, has_files = f"./{path.name}", f"test -e {shlex.quote(f'/v/{path.name}')}"
    else:
        source, member, has_files = storage.source, ".", "ls -A /v | grep -q ."
    # Docker would also write the archive to the log of the container, at five times its size.
    unlogged = ("docker", "run", "--rm", "--log-driver=none")
    pack = (*unlogged, "-v", f"{source}:/v:ro", "busybox", "tar", "-cC", "/v", member)
    script = f"{has_files} && {REFUSE}; tar -xC /v"
    unpack = ("docker", "run", "--rm", "-i", "-v", f"{destination}:/v", "busybox", "sh", "-c", script)
    return f"{shlex.join(pack)} | ssh {shlex.quote(host)} {_quoted(shlex.join(unpack))}"


def _set_aside(kind: Kind, destination: str) -> str:
    name = shlex.quote(destination)
    if kind is Kind.FILE:
        return f"mv -n {name} {name}{ASIDE}"
    # Some builds of BusyBox lack `find -delete`.
    empty = "find /v -mindepth 1 -maxdepth 1 -exec rm -r {} +"
    script = f"ls -A /old | grep -q . && {REFUSE}; cp -a /v/. /old && {empty}"
    return f"docker run --rm -v {name}:/v -v {name}{ASIDE}:/old busybox sh -c {shlex.quote(script)}"


def _quoted(command: str) -> str:
    """Return a command as one word. Double quotes are easier to read, but only where they expand nothing."""
    return shlex.quote(command) if re.search(r'["$`\\!]', command) else f'"{command}"'
