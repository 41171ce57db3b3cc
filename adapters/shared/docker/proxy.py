"""Definitions shared by the agent and the Docker proxy: the shim's paths, TLS contexts and socket cleanup.

The shim is the entrypoint that the proxy adds to a container, to delay its start until its interface is ready.
"""

import ssl
from pathlib import Path

from adapters.shared.docker.tls import Tls
from adapters.shared.options.docker_proxy import ProxyOptions

MOUNT = "/w"
SHIM = "/w/w"
"""The shim's path inside a container, below the mount point."""
WAIT, WAIT_NO_MULTICAST, NO_WAIT = SHIM_KINDS = ("wait", "wait-no-multicast", "no-wait")
"""The shim variants, which wait for the interface and the multicast route, for the interface only, or not at all."""
STATIC_ADDRESSES_FILE = "docker-addresses.json"
"""The file next to the shim's directory that caches the static addresses of containers."""


class ProxyError(Exception):
    """The proxy cannot start; the message explains why."""


def tls_contexts(options: ProxyOptions) -> tuple[ssl.SSLContext | None, ssl.SSLContext | None]:
    """Return the TLS contexts for listeners and for connections to the daemon; None for no TLS. Raises: ProxyError."""
    for_clients = to_daemon = None
    try:
        if options.tls is not None:
            for_clients = Tls(options.tls, options.tls_verify).server_context()
        if options.docker_tls is not None:
            to_daemon = Tls(options.docker_tls, options.docker_tls_verify).client_context()
    except OSError as error:
        raise ProxyError(f"cannot load the proxy's TLS files {', '.join(tls_files(options))}: {error}") from error
    return for_clients, to_daemon


def tls_files(options: ProxyOptions) -> list[str]:
    """Return the paths of all files with certificates and keys."""
    return [file for file in (*(options.tls or ()), *(options.docker_tls or ())) if file]


def remove_path(address: str) -> None:
    """Remove the file of a closed Unix socket."""
    if address.startswith("unix://"):
        Path(address.removeprefix("unix://")).unlink(missing_ok=True)
