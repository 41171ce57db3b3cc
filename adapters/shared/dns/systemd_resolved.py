"""Tells systemd-resolved to send the queries for our zones, and no others, to our DNS server on loopback.

The settings belong to our bridge, and vanish with it. They are made with `resolvectl`, which also works if
systemd-networkd manages the bridge; systemd-resolved's own D-Bus methods then refuse.

**Only the systemd-resolved of this network namespace is ever configured.** A process in another namespace, such as a
host of `weave lab`, reaches the machine's D-Bus socket all the same. `resolvectl` would pass it the index of our
bridge, which is another interface out there.

Source: resolvectl(1), and "systemd-resolved.service and VPNs" in systemd's documentation.
"""

import os
import shutil
import socket
import subprocess
from collections.abc import Sequence
from enum import StrEnum

from adapters.shared.peer_credentials import peer_pid
from core.defaults import DNS_LOOPBACK_ADDRESS, DNS_SERVER_HOST_PORT

SERVER = f"{DNS_LOOPBACK_ADDRESS}:{DNS_SERVER_HOST_PORT}"
SOCKETS = ("/run/systemd/resolve/io.systemd.Resolve", "/run/dbus/system_bus_socket")
"""Those of systemd-resolved, since systemd 247, and of the bus. Asking the bus would start a disabled service."""
STATE_DIRECTORIES = ("/run/systemd/resolve/netif", "/run/systemd/netif/links")
"""Where systemd-resolved and systemd-networkd keep a file for each link. Its format is private."""
ENVIRONMENT = {"PATH": "/usr/local/bin:/usr/bin:/bin", "LC_ALL": "C", "SYSTEMD_COLORS": "0"}
"""Nothing is inherited, because a variable can name another bus."""
TIMEOUT_S = 5.0


class Registration(StrEnum):
    """Whether systemd-resolved sends our zones to our DNS server, or why not."""

    REGISTERED = "registered"
    NOT_WANTED = "not-wanted"
    UNAVAILABLE = "unavailable"
    """The host has another resolver, or this process cannot configure systemd-resolved."""
    OTHER_SERVER = "other-server"
    """Somebody else has set a DNS server on the bridge."""
    FAILED = "failed"


class ResolvectlError(Exception):
    """`resolvectl` has failed; the message has its command and output."""


def reconcile(bridge: str, zones: Sequence[str]) -> Registration:
    """Register exactly these zones; without any, undo a registration. This blocks. Raises: ResolvectlError."""
    if not _index_of(bridge) or not is_available():
        return Registration.UNAVAILABLE if zones else Registration.NOT_WANTED
    servers = _read(bridge, "dns")
    if servers not in ([], [SERVER]):
        return Registration.OTHER_SERVER if zones else Registration.NOT_WANTED
    if not zones:
        if servers:
            _resolvectl("revert", bridge)
        return Registration.NOT_WANTED
    for name, values in link_settings(zones).items():
        if sorted(_read(bridge, name)) != sorted(values):
            _resolvectl(name, bridge, *values)
    return Registration.REGISTERED


def link_settings(zones: Sequence[str]) -> dict[str, list[str]]:
    """Return the values for each command of `resolvectl`, in the order in which they must be set."""
    return {
        "default-route": ["no"],
        # The global settings would apply otherwise, and our server has neither signatures nor TLS.
        "dnssec": ["no"],
        "dnsovertls": ["no"],
        "domain": [f"~{zone}" for zone in zones],
        # A server without domains would be offered for all names, in /run/systemd/resolve/resolv.conf.
        "dns": [SERVER],
    }


def is_available() -> bool:
    """Return whether `resolvectl` would configure a running systemd-resolved of this network namespace."""
    has_program = shutil.which("resolvectl", path=ENVIRONMENT["PATH"]) is not None
    return has_program and all(map(is_served_in_this_namespace, SOCKETS))


def is_served_in_this_namespace(path: str) -> bool:
    """Return whether a process of this network namespace listens on a Unix socket. False if that is unknown."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.connect(path)
            return os.path.samefile(f"/proc/{peer_pid(connection)}/ns/net", "/proc/thread-self/ns/net")
    except OSError:
        return False


def change_marks(bridge: str) -> tuple[object, ...]:
    """Return a value that changes whenever the bridge's settings may have changed. It starts no process."""
    index = _index_of(bridge)
    paths = (*SOCKETS, *(f"{directory}/{index}" for directory in STATE_DIRECTORIES))
    return index, *map(_version_of, paths)


def _version_of(path: str) -> tuple[int, int] | None:
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns


def _index_of(bridge: str) -> int:
    try:
        return socket.if_nametoindex(bridge)
    except OSError:
        return 0


def _read(bridge: str, name: str) -> list[str]:
    """Return the values of a setting, which are printed as `Link 5 (weave): VALUE ...`. Raises: ResolvectlError."""
    output = _resolvectl(name, bridge)
    _, separator, values = output.partition("):")
    if not separator:
        raise ResolvectlError(f"'resolvectl {name} {bridge}' has printed {output[:100]!r}")
    return values.split()


def _resolvectl(name: str, bridge: str, *values: str) -> str:
    """Raises: ResolvectlError."""
    try:
        result = subprocess.run(
            ("resolvectl", "--", name, bridge, *values),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            env=ENVIRONMENT,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise ResolvectlError(f"'resolvectl {name} {bridge}' did not finish within {TIMEOUT_S:.0f} s") from error
    except OSError as error:
        raise ResolvectlError(f"cannot run resolvectl: {error.strerror}") from error
    if result.returncode:
        raise ResolvectlError(f"'resolvectl {name} {bridge}' failed: {' '.join(result.stderr.split())[:200]}")
    return result.stdout
