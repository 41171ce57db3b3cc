"""TLS of the proxy's TCP listeners, and to a daemon on TCP: as asked for, or else as the daemon of this host does it.

Whoever has told the daemon to let in only clients with a certificate does not want a proxy that lets in everybody.
To the daemon the proxy is a client as others are, with the variables that these know.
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
"""In the directory that the daemon looks in: DOCKER_CERT_PATH, or .docker of its user."""


@dataclass(frozen=True, slots=True)
class Tls:
    """How a daemon is told to use TLS."""

    files: tuple[str, str, str]
    """Authorities' certificates, own certificate, own key; empty for none."""
    is_verifying: bool
    """The other side needs a certificate of those authorities."""

    @property
    def is_mutual(self) -> bool:
        """Both sides prove themselves by certificates of the same authorities."""
        return self.is_verifying and bool(self.files[1])

    def server_context(self) -> ssl.SSLContext:
        """Return the context for listeners. Raises: OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        authorities, certificate, key = self.files
        context.load_cert_chain(certificate, key)
        if self.is_verifying:
            context.load_verify_locations(authorities)
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def client_context(self) -> ssl.SSLContext:
        """Return the context for connections to the daemon. Raises: OSError."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        authorities, certificate, key = self.files
        if certificate:
            context.load_cert_chain(certificate, key)
        if self.is_verifying:
            context.load_verify_locations(authorities)
        else:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def of_daemon(words: Sequence[str], directory: str) -> Tls | None:
    """Read the command line of a daemon; `directory` holds the files that it does not name. None for no TLS."""
    flags: dict[str, str] = {}
    for index, word in enumerate(words):
        name, equals, value = word.lstrip("-").partition("=")
        if not word.startswith("-") or not name.startswith("tls"):
            continue
        if name in DEFAULT_NAMES:
            flags[name] = value if equals else "".join(words[index + 1 : index + 2])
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
    # A daemon that lets in everybody needs no certificate of its clients.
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
            words = (process / "cmdline").read_bytes().decode("utf-8", "surrogateescape").split("\0")
            variables = (process / "environ").read_bytes().decode("utf-8", "surrogateescape").split("\0")
        except OSError:
            # It has ended in the meantime.
            continue
        environment = dict(item.partition("=")[::2] for item in variables)
        home = os.path.join(environment.get("HOME", "/root"), ".docker")
        return Daemon(int(process.name), of_daemon(words[1:], environment.get("DOCKER_CERT_PATH") or home))
    return None
