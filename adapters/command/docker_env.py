"""The commands `weave env` and `weave config`, which print the settings that point a Docker client at the proxy.

The proxy is weavenet's Docker API proxy: it forwards requests to the Docker daemon, and attaches the containers that
are started through it to the overlay network.
"""

import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from adapters.command.arguments import Arguments
from adapters.command.common import control_socket
from adapters.shared.agent_client import NotRunning, PermissionDenied, Refused, send_request
from adapters.shared.docker.proxy_addresses import published
from adapters.shared.http_client import connected

NOTHING = (
    "Nothing to restore. This is most likely because there was no preceding invocation of 'eval $(weave env)' "
    "in this shell."
)

NO_PROXY = "the agent has no Docker proxy: start Docker, then run 'weave set --proxy=true --plugin=true'"


def env(args: list[str]) -> int:
    """Print the line for `eval`, nothing without a proxy; return the exit status. Raises: UsageError."""
    parsed = Arguments("env", args)
    parsed.expect()
    if parsed.has("--restore"):
        line = restored(os.environ)
        print(line or NOTHING, file=sys.stdout if line else sys.stderr)
        return 0 if line else 1
    address = _proxy_or_warn(control_socket())
    if address:
        print(exports(address, os.environ))
    return 0


def config(args: list[str]) -> int:
    """Print the option that points a Docker client at the proxy; return 1 if there is no proxy."""
    Arguments("config", args).expect()
    address = _proxy_or_warn(control_socket())
    if address:
        print(f"-H={address}")
    return 0 if address else 1


def is_in_use(control: Path, env: Mapping[str, str]) -> bool:
    """Return whether this shell's Docker client uses the proxy."""
    address, _ = _proxy(control)
    return bool(address) and address == env.get("DOCKER_HOST")


def _proxy_or_warn(control: Path) -> str:
    """Return the proxy's address.

    If there is none, print the reason to standard error, which `eval` does not capture.
    """
    address, why = _proxy(control)
    if why:
        print(f"this shell's Docker client does not use weave: {why}", file=sys.stderr)
    return address


def _proxy(control: Path) -> tuple[str, str]:
    """Return the proxy's address for this shell's Docker client, or the reason why there is none."""
    try:
        lines = send_request(control, "GET", "/proxyaddrs").splitlines()
    except PermissionDenied:
        return _proxy_without_root(control.parent)
    except NotRunning as error:
        return "", str(error)
    except Refused:
        return "", NO_PROXY
    return address_for(lines[0], os.environ), ""


def _proxy_without_root(runtime: Path) -> tuple[str, str]:
    """Do the same as `_proxy` for a user who may not use the control socket, such as a member of the group docker."""
    addresses = published(runtime)
    if not addresses:
        return "", "weave is not running, or has no Docker proxy; see 'sudo weave status'"
    try:
        connected(addresses[0].replace("0.0.0.0", "127.0.0.1")).close()
    except PermissionError:
        return "", f"this user may not use {addresses[0]}; join the group that owns Docker's socket, or use sudo"
    except OSError as error:
        return "", f"cannot connect to the proxy at {addresses[0]}: {error.strerror}; see 'sudo weave status'"
    return address_for(addresses[0], os.environ), ""


def address_for(listening: str, env: Mapping[str, str]) -> str:
    """Convert a listen address of the proxy to one that a client can connect to."""
    host = env.get("PROXY_HOST")
    if not host:
        match = re.fullmatch(r"tcp://(.*):\d+", env.get("DOCKER_CLIENT_HOST") or env.get("DOCKER_HOST", ""))
        host = match[1] if match else "127.0.0.1"
    return listening.replace("0.0.0.0", host)


def exports(address: str, env: Mapping[str, str]) -> str:
    """Return the line for `eval $(weave env)`."""
    before = env.get("DOCKER_HOST", "")
    return f"export DOCKER_HOST={address}" + (f" ORIG_DOCKER_HOST={before}" if before != address else "")


def restored(env: Mapping[str, str]) -> str | None:
    """Return the line for `eval $(weave env --restore)`; None if there is nothing to restore."""
    return f"DOCKER_HOST={env['ORIG_DOCKER_HOST']}" if "ORIG_DOCKER_HOST" in env else None
