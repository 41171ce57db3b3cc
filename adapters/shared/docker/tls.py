"""Finds the TLS settings for the Docker proxy's TCP listeners, and for the proxy's connections to a daemon on TCP.

Unless options override them, the listeners use the same TLS settings as the local Docker daemon. Otherwise a client
could use the proxy to bypass the daemon's check of client certificates.

When the proxy connects to the daemon, it is an ordinary Docker client, configured by the environment variables
DOCKER_TLS, DOCKER_TLS_VERIFY and DOCKER_CERT_PATH.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

DAEMON = "dockerd"
DEFAULT_NAMES = {"tlscacert": "ca.pem", "tlscert": "cert.pem", "tlskey": "key.pem"}
"""The default file names in DOCKER_CERT_PATH or `~/.docker`."""


@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS configuration of a Docker daemon or client."""

    files: tuple[str, str, str]
    """The CA bundle, certificate and private key; an empty path means none."""
    is_verifying: bool
    """Whether the other side must present a certificate signed by that CA."""

    @property
    def is_mutual(self) -> bool:
        """Whether this is mutual TLS."""
        return self.is_verifying and bool(self.files[1])

    def server_context(self) -> ssl.SSLContext:
        """Return the context for listeners. Raises: OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        ca_file, certificate, key = self.files
        context.load_cert_chain(certificate, key)
        if self.is_verifying:
            context.load_verify_locations(ca_file)
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def client_context(self) -> ssl.SSLContext:
        """Return the context for connections to the daemon. Raises: OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        ca_file, certificate, key = self.files
        if certificate:
            context.load_cert_chain(certificate, key)
        if self.is_verifying:
            context.load_verify_locations(ca_file)
        else:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def of_daemon(args: Sequence[str], directory: str) -> Tls | None:
    """Parse a daemon's command line; `directory` contains the default files. Return None without TLS."""
    flags: dict[str, str] = {}
    for index, arg in enumerate(args):
        name, equals, value = arg.lstrip("-").partition("=")
        if not arg.startswith("-") or not name.startswith("tls"):
            continue
        if name in DEFAULT_NAMES:
            flags[name] = value if equals else "".join(args[index + 1 : index + 2])
        elif name in ("tls", "tlsverify"):
            flags[name] = value if equals else "true"
    is_verifying = flags.get("tlsverify") == "true"
    if not is_verifying and flags.get("tls") != "true":
        return None
    cacert, cert, key = (flags.get(name) or os.path.join(directory, file) for name, file in DEFAULT_NAMES.items())
    return Tls((cacert, cert, key), is_verifying)


def of_client(env: Mapping[str, str]) -> Tls | None:
    """Return how Docker's own client would use TLS; None for no TLS."""
    is_verifying = bool(env.get("DOCKER_TLS_VERIFY"))
    if not is_verifying and not env.get("DOCKER_TLS"):
        return None
    directory = env.get("DOCKER_CERT_PATH") or os.path.join(env.get("HOME") or "/root", ".docker")
    cacert, cert, key = (os.path.join(directory, file) for file in DEFAULT_NAMES.values())
    # The client certificate is optional, because not every daemon requires one.
    own = (cert, key) if os.path.isfile(cert) else ("", "")
    return Tls((cacert if is_verifying else "", *own), is_verifying)


class Daemon(NamedTuple):
    """A running Docker daemon."""

    pid: int
    tls: Tls | None


def running_daemon() -> Daemon | None:
    """Return the daemon in our network namespace; None if none is running."""
    own = os.readlink("/proc/self/ns/net")
    for process in Path("/proc").iterdir():
        if not process.name.isdigit():
            continue
        try:
            if (process / "comm").read_text().strip() != DAEMON or os.readlink(process / "ns/net") != own:
                continue
            args = (process / "cmdline").read_bytes().decode("utf-8", "surrogateescape").split("\0")
            variables = (process / "environ").read_bytes().decode("utf-8", "surrogateescape").split("\0")
        except OSError:
            # The process has exited in the meantime.
            continue
        environment = dict(item.partition("=")[::2] for item in variables)
        home = os.path.join(environment.get("HOME", "/root"), ".docker")
        return Daemon(int(process.name), of_daemon(args[1:], environment.get("DOCKER_CERT_PATH") or home))
    return None
