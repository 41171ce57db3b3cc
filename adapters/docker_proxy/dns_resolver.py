"""Points a running container at our DNS server. The attacher calls it before the container gets its interface."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from adapters.docker_proxy.create import searched
from adapters.docker_proxy.user_settings import own_resolver
from adapters.shared.dns.container_resolv_conf import (
    EMPTY_BLOCK,
    name_servers,
    pointed,
    restored,
    search_of,
    servers_of,
)
from adapters.shared.dns.container_resolv_conf_file import change_resolv_conf

BUILTIN_NETWORKS = ("bridge", "host", "none")
"""Networks that every daemon has; no plugin makes their interfaces."""
EMBEDDED = "127.0.0.11"
"""Docker's name server for containers on other networks. It asks the user's servers itself."""


def write_resolver(found: Mapping[str, Any], ours: str, domain: str) -> None:
    """Change the `resolv.conf` of a container; `found` is its description. Raises: HostsError."""
    servers, search = own_resolver(found, domain)
    has_embedded = any(name not in BUILTIN_NETWORKS for name in found["NetworkSettings"].get("Networks") or ())
    servers = name_servers([EMBEDDED] if has_embedded else servers, ours)

    def change(text: str, is_untouched: bool) -> str:
        # Docker 20.10 does not update its hash when it switches a container to the embedded server.
        is_dockers = is_untouched or (has_embedded and servers_of(text) == [EMBEDDED])
        if not is_dockers and not text.startswith(EMPTY_BLOCK):
            # The container has written the file, as VPN clients do, and `weave stop` has taken nothing out of it.
            return text
        theirs = search_of(restored(text))
        return pointed(text, servers, theirs if search else searched(found["Config"], domain, theirs))

    change_resolv_conf(found, change)
