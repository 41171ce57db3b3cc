"""Measures the files in a container's writable layer through Docker's API, which needs no root privileges."""

import base64
import json
from datetime import datetime
from urllib.parse import quote

from adapters.command.docker_queries import header_field, send_request
from adapters.shared.command_line import Failure
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer
from core.compose.writable_layer import GROWTH_MAX_BYTES, lasting_files

LISTING_S = 300.0
"""How long Docker may take to walk a layer. Some storage drivers compare it with the whole image."""
MEASURED_MAX = 200
"""The files of one layer whose size is requested. Docker mounts the container's file system for each request."""
BLOCK_BYTES = 4096
"""The size that is assumed for each further new file, and for one that Docker does not describe."""
MODIFIED, ADDED = 0, 1
"""Docker's kinds of change."""
PATH_STAT = b"x-docker-container-path-stat"
IRREGULAR = 0x8F280000
"""The bits of Go's `fs.ModeType`, of which a regular file has none."""


def layer_files(address: str, container: DockerContainer) -> dict[str, int]:
    """Return the size of each file that a container has written, and that may hold data. Raises: Failure."""
    try:
        return _sizes(address, container)
    except Missing:
        return {}
    except (DockerError, OSError) as error:
        raise Failure(
            f"cannot check whether {container.name} has data outside its volumes, so nothing was changed: {error}"
        ) from error


def _sizes(address: str, container: DockerContainer) -> dict[str, int]:
    resource = f"/containers/{container.id}"
    total = send_request(address, "GET", f"{resource}/json?size=1", limit_s=LISTING_S).get("SizeRw", -1)
    # Docker reports -1 if it could not measure the layer.
    if 0 <= total <= GROWTH_MAX_BYTES:
        return {}
    changes = send_request(address, "GET", f"{resource}/changes", limit_s=LISTING_S) or ()
    kinds = {change["Path"]: change["Kind"] for change in changes}
    files = lasting_files(kinds)
    added, modified = ([path for path in files if kinds[path] == kind] for kind in (ADDED, MODIFIED))
    sizes = dict.fromkeys(added, BLOCK_BYTES)
    for path in (*added[:MEASURED_MAX], *modified[:MEASURED_MAX]):
        sizes[path] = _written_bytes(address, container, path, is_added=kinds[path] == ADDED)
    return sizes


def _written_bytes(address: str, container: DockerContainer, path: str, *, is_added: bool) -> int:
    query = f"/containers/{container.id}/archive?path={quote(path, safe='')}"
    field = header_field(address, query, PATH_STAT)
    if not field:
        return BLOCK_BYTES
    status = json.loads(base64.b64decode(field))
    if status["mode"] & IRREGULAR:
        return 0
    # `chown` copies a file of the image into the layer, and leaves its modification time.
    is_written = is_added or datetime.fromisoformat(status["mtime"]) >= datetime.fromisoformat(container.created_at)
    return int(status["size"]) if is_written else 0
