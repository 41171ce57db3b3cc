"""What both the agent and the Docker proxy know of the proxy: names of the shim, TLS, how a socket is removed."""

from __future__ import annotations

import ssl
from pathlib import Path

from adapters.shared.docker.tls import Tls
from adapters.shared.options.docker_proxy import ProxyOptions

MOUNT = "/w"
SHIM = "/w/w"
"""The shim in a container, and the directory that is mounted there."""
WAIT, WAIT_NO_MULTICAST, NO_WAIT = SHIM_KINDS = ("wait", "wait-no-multicast", "no-wait")
"""Directories with the shim that waits for interface and multicast route, for the interface alone, and for nothing."""
STATIC_ADDRESSES_FILE = "docker-addresses.json"
"""The file beside the shim's directory with the addresses that containers ask for."""


class ProxyError(Exception):
    """The proxy cannot work; the text says why."""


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
    """Remove the file of a closed unix socket."""
    if address.startswith("unix://"):
        Path(address.removeprefix("unix://")).unlink(missing_ok=True)
