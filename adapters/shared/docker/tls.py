"""Finds the TLS settings for the Docker proxy's TCP listeners, and for the proxy's connections to a daemon on TCP.

Unless options override them, the listeners use the same TLS settings as the local Docker daemon. Otherwise a client
could use the proxy to bypass the daemon's check of client certificates.

When the proxy connects to the daemon, it is an ordinary Docker client, configured by the environment variables
DOCKER_TLS, DOCKER_TLS_VERIFY and DOCKER_CERT_PATH.
"""

import json
import os
import ssl
import stat
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from adapters.shared.proc_stat import read_stat
from core.formats.parse_errors import parse_error_text

DAEMON = "dockerd"
DEFAULT_NAMES = {"tlscacert": "ca.pem", "tlscert": "cert.pem", "tlskey": "key.pem"}
"""The default file names in DOCKER_CERT_PATH or `~/.docker`."""
SWITCHES = ("tls", "tlsverify")
TRUE = ("1", "t", "T", "true", "TRUE", "True")
"""What Go's `strconv.ParseBool` reads as true."""
CONFIG_FILE = "/etc/docker/daemon.json"
START_SLACK_S = 1.0
"""Covers the rounding of a process's start time."""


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
    """Parse the TLS flags of a Docker command line; `directory` contains the default files. Return None without TLS."""
    return _of_settings(_flags(args), directory)


def _flags(args: Sequence[str]) -> dict[str, object]:
    """Return the flags that concern TLS, with the names and types that they have in `daemon.json`."""
    flags: dict[str, object] = {}
    for index, arg in enumerate(args):
        name, equals, value = arg.lstrip("-").partition("=")
        if not arg.startswith("-"):
            continue
        if name in (*DEFAULT_NAMES, "config-file"):
            flags[name] = value if equals else "".join(args[index + 1 : index + 2])
        elif name in SWITCHES:
            flags[name] = not equals or value in TRUE
    return flags


def _of_settings(settings: Mapping[str, object], directory: str) -> Tls | None:
    # In Docker, any value of `tlsverify` turns TLS on.
    if settings.get("tlsverify") is None and not settings.get("tls"):
        return None
    cacert, cert, key = (
        str(settings.get(name) or os.path.join(directory, file)) for name, file in DEFAULT_NAMES.items()
    )
    return Tls((cacert, cert, key), bool(settings.get("tlsverify")))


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
    problem: str = ""
    """Why its settings cannot be read. `tls` is then None, although the daemon may use TLS."""


def running_daemon() -> Daemon | None:
    """Return the daemon in our network namespace; None if none is running."""
    own = os.readlink("/proc/self/ns/net")
    unreadable = None
    for process in Path("/proc").iterdir():
        if not process.name.isdigit():
            continue
        try:
            if (process / "comm").read_bytes().strip() == DAEMON.encode() and os.readlink(process / "ns/net") == own:
                return Daemon(int(process.name), of_process(process))
        except (OSError, ValueError) as error:
            if _is_running_daemon(process):
                unreadable = Daemon(int(process.name), None, f"cannot read Docker's TLS settings: {error}")
    return unreadable


def _is_running_daemon(process: Path) -> bool:
    try:
        # The command line of a process that is exiting is empty.
        return (process / "comm").read_bytes().strip() == DAEMON.encode() and bool((process / "cmdline").read_bytes())
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return False


def of_process(process: Path) -> Tls | None:
    """Return the TLS settings of the daemon at `/proc/PID`, from its flags and its configuration file.

    Source: `loadDaemonCliConfig` in moby's cmd/dockerd/daemon.go. Raises: OSError, ValueError.
    """
    args, config = read_daemon_config(process)
    variables = os.fsdecode((process / "environ").read_bytes()).split("\0")
    environment = dict(item.partition("=")[::2] for item in variables)
    settings = {**config, **_flags(args)}
    if settings.get("tls") and settings.get("tlsverify") is None:
        # Since 20.10, the daemon verifies clients unless that is turned off explicitly.
        settings["tlsverify"] = True
    # This comes last, because it fails if the file was missing only because the process has exited.
    cwd = os.readlink(process / "cwd")
    home = os.path.join(environment.get("HOME", "/root"), ".docker")
    tls = _of_settings(settings, environment.get("DOCKER_CERT_PATH") or home)
    if tls is None:
        return None
    cacert, cert, key = (os.path.join(cwd, file) for file in tls.files)
    return Tls((cacert, cert, key), tls.is_verifying)


def read_daemon_config(process: Path) -> tuple[list[str], dict[str, object]]:
    """Return the arguments of the daemon at `/proc/PID`, and its configuration file. Raises: OSError, ValueError."""
    args = os.fsdecode((process / "cmdline").read_bytes()).split("\0")[1:]
    return args, _read_config(process, _flags(args))


def _read_config(process: Path, flags: Mapping[str, object]) -> dict[str, object]:
    """Read a daemon's configuration file as the daemon sees it, also in a snap. Raises: OSError, ValueError."""
    name = str(flags.get("config-file", CONFIG_FILE))
    file = process / ("root" if name.startswith("/") else "cwd") / name.lstrip("/")
    try:
        return _parse_config(_content(file, int(process.name))) if name else {}
    except OSError as error:
        if isinstance(error, FileNotFoundError) and "config-file" not in flags and not file.is_symlink():
            return {}
        raise type(error)(f"{name}: {error.strerror}") from error
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{name}: {parse_error_text(error)}") from error


def _content(file: Path, pid: int) -> bytes:
    """Return the content of a daemon's file. Raises: OSError; ValueError if what the daemon has read is lost."""
    status = file.stat()
    if stat.S_ISCHR(status.st_mode):
        # A device, such as /dev/null, holds no settings.
        return b""
    if not stat.S_ISREG(status.st_mode):
        raise ValueError("not a regular file")
    content = file.read_bytes()
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - read_stat(pid).start_ticks / os.sysconf("SC_CLK_TCK")
    if not content.strip() and status.st_mtime > time.time() - age_s + START_SLACK_S:
        raise ValueError("it was emptied after Docker had started")
    return content


def _parse_config(content: bytes) -> dict[str, object]:
    """Parse `daemon.json`, and check the keys that concern TLS. Raises: ValueError, RecursionError."""
    # Like Docker, accept a byte order mark, and invalid UTF-8 in strings.
    text = content.decode(json.detect_encoding(content), "replace")
    config = json.loads(text) if text.strip() else None
    if not isinstance(config, dict | None):
        raise ValueError("not a JSON object")
    for key, value in (config or {}).items():
        name = key.strip().lower()
        if name in (*SWITCHES, *DEFAULT_NAMES) and key != name:
            raise ValueError(f"{key!r} must be spelled {name!r}")
        if name in SWITCHES and not isinstance(value, bool | None):
            raise ValueError(f"{name} must be true or false")
        if name in DEFAULT_NAMES and not isinstance(value, str | None):
            raise ValueError(f"{name} must be a file name")
    return config or {}
