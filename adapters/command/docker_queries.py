"""A minimal synchronous Docker API client for the commands.

It locates the daemon as the Docker client does: `-H` in DOCKER_CLIENT_ARGS, then DOCKER_HOST, then the default socket.
Over TCP, it uses TLS if DOCKER_CLIENT_ARGS, DOCKER_TLS_VERIFY or DOCKER_TLS enables it. The proxy and the plugin use
the asynchronous client in `adapters/shared/docker/client.py`.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Collection, Mapping
from itertools import pairwise
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any
from urllib.parse import quote

from adapters.shared.docker.client import JSON, DockerError, checked
from adapters.shared.docker.off_network import UNCHANGED, UnattachedContainer, off_network
from adapters.shared.docker.socket_holders import SocketHolders
from adapters.shared.http_client import exchange
from core.defaults import DOCKER_ADDRESS

if TYPE_CHECKING:
    import ssl

PORT_DEFAULT, PORT_MAX = 2375, 65_535
TIMEOUT_S = 20.0
"""The timeout for read-only requests. A daemon under load can take seconds."""
NAMES_TIMEOUT_S = 2.0
"""The timeout for name lookups, which are optional."""
MESSAGE_MAX = 300
"""The maximum length of a daemon error message that is passed on."""
SHARERS_MAX = 16
"""The longest chain of `--net=container:` references that is followed."""


def address(env: Mapping[str, str]) -> str:
    """Return the daemon's address, as `unix://PATH` or as the user has set it."""
    words = env.get("DOCKER_CLIENT_ARGS", "").replace("=", " ").split()
    for option, value in pairwise(words):
        if option in ("-H", "--host"):
            return value
    return env.get("DOCKER_HOST") or DOCKER_ADDRESS


def check_client(env: Mapping[str, str]) -> None:
    """Reject Docker client options with which no daemon can be reached. Raises: DockerError.

    Weave Net started its router through the Docker client, so invalid options made its launch fail too.
    """
    words = env.get("DOCKER_CLIENT_ARGS", "").split()
    if not words:
        return
    from adapters.shared.docker.tls import of_daemon

    where = address(env)
    if of_daemon(words, "") is None:
        return
    if where.startswith("unix://"):
        text = f"DOCKER_CLIENT_ARGS enables TLS, but Docker at {where} does not use it: remove --tls"
        raise DockerError(0, f"{text}, or set the daemon's TCP address with -H")
    _ask(where, "GET", "/_ping", limit_s=TIMEOUT_S)


def inspect(name: str, limit_s: float = TIMEOUT_S) -> Mapping[str, Any]:
    """Return the daemon's description of a container, by name or id. Raises: Missing, DockerError."""
    where = address(os.environ)
    found = _look(where, f"/containers/{quote(name, safe='')}/json?{UNCHANGED}", limit_s)
    if not isinstance(found, dict) or not isinstance(found.get("Id"), str):
        raise _stranger(where)
    return found


def network_owner(name: str) -> str:
    """Return the ID of the container that owns a container's network namespace, or an empty string if it is unknown.

    This is usually the container itself. With `--net=container:X`, it is X while both are running. After X exits, the
    other container keeps the namespace, and X gets a new one at its next start.
    """
    owner, first = "", 0
    for _ in range(SHARERS_MAX):
        try:
            found = inspect(name)
        except DockerError:
            return owner
        pid = int((found.get("State") or {}).get("Pid") or 0)
        if owner and not (pid and _is_one_network(first, pid)):
            return owner
        owner, first = str(found["Id"]), first or pid
        if not shares_network(found) or not pid:
            return owner
        name = _network_mode(found).partition(":")[2]
    return ""


def shares_network(found: Mapping[str, Any]) -> bool:
    """Return whether a container was started with `--net=container:X`. `found` is its inspect result."""
    return _network_mode(found).startswith("container:")


def is_stopped(where: str) -> bool:
    """Return whether a request would socket-activate a stopped daemon, which read-only commands must not do."""
    return where.startswith("unix://") and SocketHolders(where.removeprefix("unix://")).is_daemon_stopped()


def by_endpoint() -> Mapping[str, str]:
    """Map endpoint IDs to the IDs of running containers. The result is empty if the daemon is stopped.

    Raises: DockerError.
    """
    where = address(os.environ)
    if is_stopped(where):
        return {}
    found = _look(where, "/containers/json")
    try:
        return {
            str(settings["EndpointID"]): str(item["Id"])
            for item in found
            for settings in item["NetworkSettings"]["Networks"].values()
        }
    except (KeyError, TypeError, AttributeError) as error:
        raise _stranger(where) from error


def containers_on(where: str, network: str) -> tuple[str, ...]:
    """Return the IDs of the running containers on a Docker network, or none if the daemon does not respond."""
    try:
        found = {} if is_stopped(where) else _look(where, f"/networks/{quote(network, safe='')}", NAMES_TIMEOUT_S)
    except DockerError:
        return ()
    return tuple(found.get("Containers") or ()) if isinstance(found, dict) else ()


def unattached_containers(attached: Collection[str]) -> list[UnattachedContainer]:
    """Return the running Docker containers that are not attached, or none if the daemon is stopped.

    `attached` contains the first field of each line of the agent's `/ps`. Raises: DockerError.
    """
    where = address(os.environ)
    try:
        return [] if is_stopped(where) else off_network(lambda path: _look(where, path), attached)
    except (KeyError, TypeError, AttributeError) as error:
        raise _stranger(where) from error


def names() -> dict[str, str]:
    """Map container and endpoint IDs to container names. The result is empty if the daemon is stopped.

    Raises: DockerError.
    """
    where, called = address(os.environ), dict[str, str]()
    if is_stopped(where):
        return called
    found = _look(where, "/containers/json?all=1", NAMES_TIMEOUT_S)
    try:
        for item in found:
            # Link aliases contain a second slash.
            name = next((str(name)[1:] for name in item["Names"] if name.count("/") == 1), "")
            ends = [str(settings["EndpointID"]) for settings in item["NetworkSettings"]["Networks"].values()]
            called.update(dict.fromkeys((str(item["Id"]), *ends), name))
    except (KeyError, TypeError, AttributeError) as error:
        raise _stranger(where) from error
    return called


def ask(where: str, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:  # JSON of any kind
    """Return the daemon's parsed response, or None if it is empty. No timeout. Raises: Missing, DockerError."""
    raw = ask_raw(where, method, path, body)
    return _parsed(where, raw) if raw else None


def ask_raw(where: str, method: str, path: str, body: Mapping[str, Any] | None = None) -> bytes:
    """Return the daemon's raw response. No timeout. Raises: Missing, DockerError."""
    data, kind = (b"", "") if body is None else (json.dumps(body).encode(), JSON)
    return _ask(where, method, path, data, kind)


def load(where: str, image: Path) -> None:
    """Load an image, as `docker load` does. Raises: DockerError, or OSError if the file cannot be read."""
    with image.open("rb") as tar:
        said = _ask(where, "POST", "/images/load?quiet=1", tar, "application/x-tar")
    for line in said.splitlines():
        # Docker reports late errors in the body, after a successful status.
        problem = _parsed(where, line).get("error")
        if problem:
            raise DockerError(0, f"Docker at {where} cannot load {image}: {problem}")


def _is_one_network(one: int, other: int) -> bool:
    """Return whether two processes share a network namespace. Assume that they do if this cannot be read."""
    try:
        return os.path.samefile(f"/proc/{one}/ns/net", f"/proc/{other}/ns/net")
    except OSError:
        return True


def _network_mode(found: Mapping[str, Any]) -> str:
    return str((found.get("HostConfig") or {}).get("NetworkMode") or "")


def _look(where: str, path: str, limit_s: float = TIMEOUT_S) -> Any:  # JSON of any kind
    return _parsed(where, _ask(where, "GET", path, limit_s=limit_s))


def _ask(
    where: str,
    method: str,
    path: str,
    body: bytes | IO[bytes] = b"",
    kind: str = "",
    limit_s: float | None = None,
) -> bytes:
    try:
        answer = exchange(_checked(where), method, path, body, kind, timeout_s=limit_s, context=_tls(where))
    except OSError as error:
        why = error.strerror or str(error) or "no response"
        text = f"cannot connect to Docker at {where}: {why.lower()}; start it, or set DOCKER_HOST to its address"
        raise DockerError(0, text) from error
    try:
        return checked(path, answer)
    except DockerError as error:
        raise type(error)(error.status, f"error from Docker at {where}: {str(error)[:MESSAGE_MAX]}") from error


def _parsed(where: str, raw: bytes) -> Any:  # JSON of any kind
    try:
        return json.loads(raw)
    except ValueError as error:
        raise _stranger(where) from error


def _stranger(where: str) -> DockerError:
    return DockerError(0, f"the server at {where} is not a Docker daemon")


def _checked(where: str) -> str:
    """Return the address of a daemon on this host, with a port. Raises: DockerError."""
    if where.startswith("unix://"):
        return where
    host, colon, port = where.removeprefix("tcp://").rstrip("/").rpartition(":")
    if not colon:
        host, port = port, str(PORT_DEFAULT)
    if not where.startswith("tcp://") or not port.isdigit() or int(port) > PORT_MAX:
        raise DockerError(0, f"invalid Docker address {where}: expected unix:///PATH or tcp://HOST:PORT")
    if not _is_here(host.strip("[]")):
        hint = f"set DOCKER_HOST={DOCKER_ADDRESS} on the host of the container"
        raise DockerError(0, f"Docker at {where} is not on this host, and its containers are not either; {hint}")
    return f"tcp://{host}:{port}"


def _tls(where: str) -> ssl.SSLContext | None:
    """Return the TLS context for a daemon, or None if it uses no TLS. Raises: DockerError."""
    if where.startswith("unix://"):
        return None
    # Imported here because it takes longer to load than most commands run.
    from adapters.shared.docker.tls import of_client, of_daemon

    home = os.environ.get("DOCKER_CERT_PATH") or os.path.expanduser("~/.docker")
    # The client's TLS options have the same names as the daemon's.
    tls = of_daemon(os.environ.get("DOCKER_CLIENT_ARGS", "").split(), home) or of_client(os.environ)
    if tls is None:
        return None
    try:
        return tls.client_context()
    except OSError as error:
        files = " ".join(filter(None, tls.files))
        text = f"cannot set up TLS to Docker at {where} with {files}: {error.strerror or error}"
        raise DockerError(0, f"{text}; set DOCKER_CERT_PATH to their directory") from error


def _is_here(host: str) -> bool:
    """Return whether an address is local. The process IDs of a remote daemon would be meaningless here."""
    try:
        family, kind, _, _, found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind) as trial:
            trial.bind(found)
    except (OSError, UnicodeError):
        return False
    return True
