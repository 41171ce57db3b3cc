"""Measures the files in a container's writable layer through Docker's API, which needs no root privileges.

A file that cannot be measured counts as data, and may be as large as the whole layer.
"""

import base64
import json
import os
import tarfile
from collections.abc import Collection, Iterator
from datetime import datetime
from typing import NamedTuple
from urllib.parse import quote

from adapters.command.docker_queries import header_field, response_body, send_request
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer
from core.compose.writable_layer import GROWTH_MAX_BYTES, lasting_files

LISTING_S = 300.0
"""How long Docker may take to walk a layer. Some storage drivers compare it with the whole image."""
QUERIED_MAX = 200
"""The files of one layer that are queried one by one. Docker mounts the container's file system for each request."""
MODIFIED, ADDED = 0, 1
"""Docker's kinds of change."""
PATH_STAT = b"x-docker-container-path-stat"
IRREGULAR = 0x8F280000
"""The bits of Go's `fs.ModeType`, of which a regular file has none."""
ARCHIVE_BUFFER_BYTES = 64 * 1024


class _File(NamedTuple):
    size_bytes: int
    """0 unless it is a regular file."""
    modified_s: float


def layer_files(address: str, container: DockerContainer) -> dict[str, int]:
    """Return the size of each file that a container has written, and that may hold data. Raises: Failure."""
    try:
        return _sizes(address, container)
    except Missing:
        return {}
    except (DockerError, OSError, tarfile.TarError) as error:
        raise Failure(
            f"cannot check whether {container.name} has data outside its volumes, so nothing was changed: {error}"
        ) from error


def _sizes(address: str, container: DockerContainer) -> dict[str, int]:
    total = send_request(address, "GET", f"/containers/{container.id}/json?size=1", limit_s=LISTING_S).get("SizeRw", -1)
    # Docker reports -1 if it could not measure the layer.
    if 0 <= total <= GROWTH_MAX_BYTES:
        return {}
    kinds = _changes(address, container)
    files = _described(address, container, kinds)
    # `chown` copies a file of the image into the layer, and leaves its modification time. Archives omit fractions.
    created_s = int(datetime.fromisoformat(container.created_at).timestamp())
    sizes = {
        path: file.size_bytes for path, file in files.items() if kinds[path] == ADDED or file.modified_s >= created_s
    }
    if unmeasured := kinds.keys() - files.keys():
        # The container may have deleted them meanwhile.
        unmeasured &= _changes(address, container).keys()
    rest = max(total - sum(file.size_bytes for file in files.values()), GROWTH_MAX_BYTES + 1)
    return sizes | {path: rest // len(unmeasured) + 1 for path in sorted(unmeasured)}


def _changes(address: str, container: DockerContainer) -> dict[str, int]:
    """Return the kind of change of each file that exists, and that may hold data."""
    changes = send_request(address, "GET", f"/containers/{container.id}/changes", limit_s=LISTING_S) or ()
    kinds = {change["Path"]: change["Kind"] for change in changes}
    return {path: kinds[path] for path in lasting_files(kinds) if kinds[path] in (ADDED, MODIFIED)}


def _described(address: str, container: DockerContainer, paths: Collection[str]) -> dict[str, _File]:
    """Return those of some files that Docker describes. An export omits sockets, and reads the whole image too."""
    # For a query, Docker also sets up the bind mounts, and creates a missing source as an empty directory.
    may_query = all(os.path.exists(mount.source) for mount in container.mounts if mount.kind == "bind")
    needs_export = len(paths) > (QUERIED_MAX if may_query else 0)
    files = dict(_exported(address, container, paths)) if needs_export else {}
    if may_query:
        for path in [path for path in paths if path not in files][:QUERIED_MAX]:
            if (file := _queried(address, container, path)) is not None:
                files[path] = file
    return files


def _exported(address: str, container: DockerContainer, paths: Collection[str]) -> Iterator[tuple[str, _File]]:
    """Yield files from the archive of a container's file system, which has no volumes. Nothing is extracted."""
    waiting = set(paths)
    with (
        response_body(address, f"/containers/{container.id}/export", limit_s=LISTING_S) as body,
        # `stream` keeps no list of the members. The type stubs lack it.
        tarfile.open(  # type: ignore[call-overload]
            fileobj=body, mode="r|", bufsize=ARCHIVE_BUFFER_BYTES, errors="replace", stream=True
        ) as archive,
    ):
        while waiting and (member := archive.next()) is not None:
            path = f"/{member.name}"
            # The size of a hard link is that of its first name, which need not be among these files.
            if path in waiting and (not member.islnk() or f"/{member.linkname}" in paths):
                waiting.remove(path)
                yield path, _File(member.size, member.mtime)


def _queried(address: str, container: DockerContainer, path: str) -> _File | None:
    field = header_field(address, f"/containers/{container.id}/archive?path={quote(path, safe='')}", PATH_STAT)
    if not field:
        return None
    status = json.loads(base64.b64decode(field))
    size_bytes = 0 if status["mode"] & IRREGULAR else int(status["size"])
    return _File(size_bytes, datetime.fromisoformat(status["mtime"]).timestamp())
