"""Reads and writes the `resolv.conf` file that Docker keeps for a container.

`container_resolv_conf.py` computes the new text.

Docker records a hash of the file in `resolv.conf.hash`. If the file no longer matches the hash, Docker assumes that the
container has edited the file, and Docker 28 then gives its embedded DNS server no upstream servers. This module
therefore updates the hash together with the file. A mismatch then means that the container has really edited the file,
and in that case the hash is left unchanged.

Source: libnetwork/sandbox_dns_unix.go of moby.
"""

import hashlib
import os
from collections.abc import Callable

from adapters.shared.dns.container_resolv_conf import original, uses_weave_dns
from adapters.shared.docker.container import DockerContainer
from adapters.shared.docker.etc_hosts import SIZE_MAX, change_file


def change_resolv_conf(container: DockerContainer, change: Callable[[str, bool], str]) -> None:
    """Change a container's file. `change` gets its text, and whether the container has left it as it was.

    Raises: HostsError.
    """
    path, identity = container.resolv_conf_path, container.id
    new_hash = ""

    def change_text(text: str) -> str:
        nonlocal new_hash
        recorded = _read(f"{path}.hash")
        # Versions up to 0.6.0 changed the file and left the hash of Docker's text.
        is_untouched = recorded in map(_hash, (text, original(text), original(text).removesuffix("\n")))
        changed = change(text, is_untouched or not recorded)
        new_hash = _hash(changed) if is_untouched else ""
        return changed

    change_file(path, identity, "resolv.conf", change_text)
    if new_hash:
        change_file(f"{path}.hash", identity, "resolv.conf.hash", lambda _: new_hash)


def uses_our_server(container: DockerContainer) -> bool:
    """Return whether a container queries our DNS server first. Its file may be one that the user has mounted."""
    return uses_weave_dns(_read(container.resolv_conf_path))


def _hash(text: str) -> str:
    return f"sha256:{hashlib.sha256(text.encode('utf-8', 'surrogateescape')).hexdigest()}"


def _read(path: str) -> str:
    """Return the text of a regular file; empty if it cannot be read."""
    if not os.path.isfile(path):
        return ""
    try:
        with open(path, "rb") as file:
            return file.read(SIZE_MAX).decode("utf-8", "surrogateescape")
    except OSError:
        return ""
