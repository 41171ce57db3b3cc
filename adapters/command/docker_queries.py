"""A minimal synchronous Docker API client for the commands.

It locates the daemon as the Docker client does: `-H` in DOCKER_CLIENT_ARGS, then DOCKER_HOST, then the default socket.
Over TCP, it uses TLS if DOCKER_CLIENT_ARGS, DOCKER_TLS_VERIFY or DOCKER_TLS enables it. The proxy and the plugin use
the asynchronous client in `adapters/shared/docker/client.py`.
"""

import json
import os
import socket
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote
lazy import http.client
lazy import ssl

from adapters.shared.docker.api_version import docker_field, exchange_with_docker, send_to_docker
from adapters.shared.docker.client import JSON, DockerError, checked
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.networks import is_ours
from adapters.shared.docker.slow_requests import announced
from adapters.shared.docker.socket_activation import SocketHolders
from adapters.shared.docker.unattached_containers import (
    UNCHANGED,
    UnattachedContainer,
    explain_unattached,
    off_network,
    our_networks,
)
from core.defaults import DOCKER_ADDRESS
from core.formats.numbers import whole_number
lazy from adapters.shared.docker.tls import of_client, of_daemon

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
    args = env.get("DOCKER_CLIENT_ARGS", "").replace("=", " ").split()
    for option, value in pairwise(args):
        if option in ("-H", "--host"):
            return value
    return env.get("DOCKER_HOST") or DOCKER_ADDRESS


def check_client(env: Mapping[str, str]) -> None:
    """Reject Docker client options with which no daemon can be reached. Raises: DockerError.

    Weave Net started its router through the Docker client, so invalid options made its launch fail too.
    """
    args = env.get("DOCKER_CLIENT_ARGS", "").split()
    if not args:
        return
    daemon = address(env)
    if of_daemon(args, "") is None:
        return
    if daemon.startswith("unix://"):
        text = f"DOCKER_CLIENT_ARGS enables TLS, but Docker at {daemon} does not use it: remove --tls"
        raise DockerError(0, f"{text}, or set the daemon's TCP address with -H")
    _request(daemon, "GET", "/_ping", limit_s=TIMEOUT_S)


def inspect(name: str, limit_s: float = TIMEOUT_S) -> DockerContainer:
    """Inspect a container, by name or ID. Raises: Missing, DockerError."""
    daemon = address(os.environ)
    inspected = _get(daemon, f"/containers/{quote(name, safe='')}/json?{UNCHANGED}", limit_s)
    if not isinstance(inspected, dict) or not isinstance(inspected.get("Id"), str):
        raise _not_docker(daemon)
    return parse_container(inspected)


def network_owner(name: str) -> str:
    """Return the ID of the container that owns a container's network namespace, or an empty string if it is unknown.

    This is usually the container itself. With `--net=container:X`, it is X while both are running. After X exits, the
    other container keeps the namespace, and X gets a new one at its next start.
    """
    owner, first = "", 0
    for _ in range(SHARERS_MAX):
        try:
            inspected = inspect(name)
        except DockerError:
            return owner
        pid = inspected.state.pid
        if owner and not (pid and _share_namespace(first, pid)):
            return owner
        owner, first = inspected.id, first or pid
        if not inspected.shares_network or not pid:
            return owner
        name = inspected.network_mode.partition(":")[2]
    return ""


def is_stopped(daemon: str) -> bool:
    """Return whether a request would socket-activate a stopped daemon, which read-only commands must not do."""
    return daemon.startswith("unix://") and SocketHolders(daemon.removeprefix("unix://")).is_daemon_stopped()


def by_endpoint() -> Mapping[str, str]:
    """Map endpoint IDs to the IDs of running containers. The result is empty if the daemon is stopped.

    Raises: DockerError.
    """
    daemon = address(os.environ)
    if is_stopped(daemon):
        return {}
    containers = _get(daemon, "/containers/json")
    try:
        return {
            str(settings["EndpointID"]): str(item["Id"])
            for item in containers
            for settings in item["NetworkSettings"]["Networks"].values()
        }
    except (KeyError, TypeError, AttributeError) as error:
        raise _not_docker(daemon) from error


def containers_by_network(daemon: str, drivers: Collection[str]) -> dict[str, list[str]]:
    """Return the IDs of the running containers on each network of these drivers; none without a valid response."""
    attached = {}
    try:
        for network in () if is_stopped(daemon) else _get(daemon, "/networks", NAMES_TIMEOUT_S):
            if is_ours(network, drivers):
                # The list of networks omits their containers.
                details = _get(daemon, f"/networks/{quote(network['Id'], safe='')}", NAMES_TIMEOUT_S)
                attached[network["Name"]] = list(details.get("Containers") or ())
    except DockerError, KeyError, TypeError, AttributeError:
        return {}
    return {name: ids for name, ids in attached.items() if ids}


def unattached_containers(attached: Collection[str]) -> list[UnattachedContainer]:
    """Return the running Docker containers that are not attached, or none if the daemon is stopped.

    `attached` contains the first field of each line of the agent's `/ps`. Raises: DockerError.
    """
    daemon = address(os.environ)
    try:
        return [] if is_stopped(daemon) else off_network(lambda path: _get(daemon, path), attached)
    except (KeyError, TypeError, AttributeError) as error:
        raise _not_docker(daemon) from error


def why_unattached(container: DockerContainer, attached: Collection[str]) -> UnattachedContainer | None:
    """Explain why an inspected container is not attached; None if it is attached or stopped."""
    daemon = address(os.environ)
    try:
        ours = our_networks(lambda path: _get(daemon, path, NAMES_TIMEOUT_S), (container,))
    except DockerError, TypeError, AttributeError:
        # `weave doctor` reports a daemon that does not respond.
        return None
    return explain_unattached(container, attached, ours)


def names() -> dict[str, str]:
    """Map container and endpoint IDs to container names. The result is empty if the daemon is stopped.

    Raises: DockerError.
    """
    daemon, by_id = address(os.environ), dict[str, str]()
    if is_stopped(daemon):
        return by_id
    containers = _get(daemon, "/containers/json?all=1", NAMES_TIMEOUT_S)
    try:
        for item in containers:
            # Link aliases contain a second slash.
            name = next((str(name)[1:] for name in item["Names"] if name.count("/") == 1), "")
            endpoints = [str(settings["EndpointID"]) for settings in item["NetworkSettings"]["Networks"].values()]
            by_id.update(dict.fromkeys((str(item["Id"]), *endpoints), name))
    except (KeyError, TypeError, AttributeError) as error:
        raise _not_docker(daemon) from error
    return by_id


def send_request(
    daemon: str, method: str, path: str, body: Mapping[str, Any] | None = None, *, limit_s: float | None = None
) -> Any:  # arbitrary JSON
    """Return the daemon's parsed response, None if it is empty. No timeout by default. Raises: Missing, DockerError."""
    raw = send_request_raw(daemon, method, path, body, limit_s=limit_s)
    return _parsed(daemon, raw) if raw else None


def send_request_raw(
    daemon: str, method: str, path: str, body: Mapping[str, Any] | None = None, *, limit_s: float | None = None
) -> bytes:
    """Return the daemon's raw response. No timeout by default. Raises: Missing, DockerError."""
    data, kind = (b"", "") if body is None else (json.dumps(body).encode(), JSON)
    return _request(daemon, method, path, data, kind, limit_s)


def header_field(daemon: str, path: str, name: bytes) -> str:
    """Return a header field of the daemon's response to HEAD; empty if it is missing. Raises: DockerError, OSError."""
    with announced(daemon, "HEAD", TIMEOUT_S):
        return docker_field(_checked(daemon), path, name, timeout_s=TIMEOUT_S, context=_tls(daemon))


@contextmanager
def response_body(daemon: str, path: str, *, limit_s: float) -> Iterator[IO[bytes]]:
    """Yield the response to GET as a stream of any size. `limit_s` is for each read. Raises: DockerError, OSError."""
    with (
        announced(daemon, "GET", limit_s),
        send_to_docker(_checked(daemon), path, timeout_s=limit_s, context=_tls(daemon)) as connection,
        http.client.HTTPResponse(connection) as response,
    ):
        try:
            response.begin()
            if response.status != http.client.OK:
                text = response.read(MESSAGE_MAX).decode(errors="replace").strip()
                raise DockerError(response.status, f"error from Docker at {daemon}: {text}")
            yield response
        except http.client.HTTPException as error:
            raise DockerError(0, f"the response of Docker at {daemon} is incomplete") from error


def load(daemon: str, image: Path) -> None:
    """Load an image, as `docker load` does. Raises: DockerError, or OSError if the file cannot be read."""
    with image.open("rb") as tar:
        output = _request(daemon, "POST", "/images/load?quiet=1", tar, "application/x-tar")
    for line in output.splitlines():
        # Docker reports late errors in the body, after a successful status.
        problem = _parsed(daemon, line).get("error")
        if problem:
            raise DockerError(0, f"Docker at {daemon} cannot load {image}: {problem}")


def _share_namespace(one: int, other: int) -> bool:
    """Return whether two processes share a network namespace. Assume that they do if this cannot be read."""
    try:
        return os.path.samefile(f"/proc/{one}/ns/net", f"/proc/{other}/ns/net")
    except OSError:
        return True


def _get(daemon: str, path: str, limit_s: float = TIMEOUT_S) -> Any:  # arbitrary JSON
    return _parsed(daemon, _request(daemon, "GET", path, limit_s=limit_s))


def _request(
    daemon: str,
    method: str,
    path: str,
    body: bytes | IO[bytes] = b"",
    kind: str = "",
    limit_s: float | None = None,
) -> bytes:
    try:
        local = _checked(daemon)
        with announced(daemon, method, limit_s):
            response = exchange_with_docker(local, method, path, body, kind, timeout_s=limit_s, context=_tls(daemon))
    except TimeoutError as error:
        raise DockerError(0, f"Docker at {daemon} does not respond; see 'systemctl status docker'") from error
    except OSError as error:
        why = error.strerror or str(error) or "no response"
        text = f"cannot connect to Docker at {daemon}: {why.lower()}; start it, or set DOCKER_HOST to its address"
        raise DockerError(0, text) from error
    try:
        return checked(path, response)
    except DockerError as error:
        raise type(error)(error.status, f"error from Docker at {daemon}: {str(error)[:MESSAGE_MAX]}") from error


def _parsed(daemon: str, raw: bytes) -> Any:  # arbitrary JSON
    try:
        return json.loads(raw)
    except ValueError as error:
        raise _not_docker(daemon) from error


def _not_docker(daemon: str) -> DockerError:
    return DockerError(0, f"the server at {daemon} is not a Docker daemon")


def _checked(daemon: str) -> str:
    """Return the address of a daemon on this host, with a port. Raises: DockerError."""
    if daemon.startswith("unix://"):
        return daemon
    host, colon, port = daemon.removeprefix("tcp://").rstrip("/").rpartition(":")
    if not colon:
        host, port = port, str(PORT_DEFAULT)
    if not daemon.startswith("tcp://") or whole_number(port, 0, PORT_MAX) is None:
        raise DockerError(0, f"invalid Docker address {daemon}: expected unix:///PATH or tcp://HOST:PORT")
    if not _is_local(host.strip("[]")):
        hint = f"set DOCKER_HOST={DOCKER_ADDRESS} on the host of the container"
        raise DockerError(0, f"Docker at {daemon} is not on this host, and its containers are not either; {hint}")
    return f"tcp://{host}:{port}"


def _tls(daemon: str) -> ssl.SSLContext | None:
    """Return the TLS context for a daemon, or None if it uses no TLS. Raises: DockerError."""
    if daemon.startswith("unix://"):
        return None
    home = os.environ.get("DOCKER_CERT_PATH") or os.path.expanduser("~/.docker")
    # The client's TLS options have the same names as the daemon's.
    tls = of_daemon(os.environ.get("DOCKER_CLIENT_ARGS", "").split(), home) or of_client(os.environ)
    if tls is None:
        return None
    try:
        return tls.client_context()
    except OSError as error:
        files = " ".join(filter(None, tls.files))
        text = f"cannot set up TLS to Docker at {daemon} with {files}: {error.strerror or error}"
        raise DockerError(0, f"{text}; set DOCKER_CERT_PATH to their directory") from error


def _is_local(host: str) -> bool:
    """Return whether an address is local. The process IDs of a remote daemon would be meaningless here."""
    try:
        family, kind, _, _, sockaddr = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)[0]
        with socket.socket(family, kind) as probe:
            probe.bind(sockaddr)
    except OSError, UnicodeError:
        return False
    return True
