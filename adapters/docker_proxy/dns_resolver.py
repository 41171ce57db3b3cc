"""Points a running container's `resolv.conf` at our DNS server, before the container gets its interface."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from adapters.docker_proxy.rewrite_create import searched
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
"""Docker's predefined networks, which never use a plugin."""
EMBEDDED = "127.0.0.11"
"""Docker's embedded DNS server, for user-defined networks. It forwards to the user's servers itself."""


def write_resolver(inspected: Mapping[str, Any], dns_server: str, domain: str) -> None:
    """Rewrite the `resolv.conf` of a container; `inspected` is its inspect result. Raises: HostsError."""
    servers, search = own_resolver(inspected, domain)
    has_embedded = any(name not in BUILTIN_NETWORKS for name in inspected["NetworkSettings"].get("Networks") or ())
    servers = name_servers([EMBEDDED] if has_embedded else servers, dns_server)

    def change(text: str, is_untouched: bool) -> str:
        # Docker 20.10 does not update its hash when it switches a container to the embedded server.
        is_dockers = is_untouched or (has_embedded and servers_of(text) == [EMBEDDED])
        if not is_dockers and not text.startswith(EMPTY_BLOCK):
            # The container has rewritten the file, as VPN clients do, and `weave stop` left no empty block in it.
            return text
        existing_search = search_of(restored(text))
        return pointed(
            text, servers, existing_search if search else searched(inspected["Config"], domain, existing_search)
        )

    change_resolv_conf(inspected, change)
