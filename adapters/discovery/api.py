"""The part of Docker's API that reverse proxies and Prometheus use to discover containers. It performs no I/O.

All containers appear to run on one Docker host. Source: Docker Engine API 1.44; the Docker providers of Traefik 3.7,
Prometheus 2.42 and caddy-docker-proxy.
"""

import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple
from urllib.parse import parse_qs, unquote

from core.containers.description import READY, STARTING, ListedContainer
from core.defaults import DOCKER_NETWORK, SHORT_ID_SIZE
from core.version import VERSION

API_VERSION = "1.44"
NO_CONTAINER = "0" * 64
"""The ID in the event with which each stream begins."""
FIXED: dict[str, object] = {
    "/version": {"Version": f"weavenet-{VERSION}", "ApiVersion": API_VERSION, "MinAPIVersion": "1.24", "Os": "linux"},
    "/info": {"Name": "weavenet", "OSType": "linux", "Swarm": {"LocalNodeState": "inactive"}},
}
EVENTS = "/events"
VERSION_PREFIX = re.compile(r"\A/v[0-9.]+(?=/)")
INSPECT = re.compile("/containers/([^/]+)/json")
PORT = re.compile("([0-9]{1,5})/(tcp|udp|sctp)")
DOCKER_PART = 52
"""The characters of a listed ID that equal Docker's; see `core.containers.listing.listed_id`."""
READ_ONLY = "this is weavenet's read-only discovery socket, not Docker"

Json = dict[str, Any]


class Response(NamedTuple):
    """The response to a request."""

    status: int
    body: bytes
    kind: str = "application/json"


class Catalogue:
    """The containers that the agent has sent. Those without labels can be inspected, but are not listed."""

    def __init__(self) -> None:
        self._containers: dict[str, ListedContainer] = {}
        self._summaries: dict[str, bytes] = {}
        """The encoded list entry of each container with labels."""

    def update(self, updated: Sequence[ListedContainer], removed: Iterable[str], *, is_full_sync: bool) -> list[bytes]:
        """Apply changes or, if `is_full_sync`, replace all containers; return the events that announce the
        difference."""
        events = []
        if is_full_sync:
            removed = self._containers.keys() - {container.id for container in updated}
        for ident in removed:
            self._containers.pop(ident, None)
            if self._summaries.pop(ident, b""):
                events.append(event("die", ident))
        for container in updated:
            before, self._containers[container.id] = self._containers.get(container.id), container
            if container.labels and container != before:
                self._summaries[container.id] = json.dumps(_summary(container)).encode()
                is_health = before is not None and before.labels and _health(before) != _health(container)
                events.append(event(f"health_status: {_health(container)}" if is_health else "start", container.id))
            elif not container.labels and self._summaries.pop(container.id, b""):
                events.append(event("die", container.id))
        return events

    def respond(self, method: str, path: str, query: str) -> Response:
        """Respond to any request except one for `EVENTS`. `path` comes from `route_of`."""
        if method not in ("GET", "HEAD"):
            return error(405, f"{method} is not allowed: {READ_ONLY}")
        if path == "/_ping":
            return Response(200, b"OK", "text/plain; charset=utf-8")
        if path in FIXED:
            return Response(200, json.dumps(FIXED[path]).encode())
        if path == "/networks":
            return Response(200, json.dumps(self._all_networks()).encode())
        if path.startswith("/networks/"):
            for network in self._all_networks():
                if path.removeprefix("/networks/") in (network["Name"], network["Id"]):
                    return Response(200, json.dumps(network).encode())
        if path == "/containers/json":
            return self._list(query)
        if match := INSPECT.fullmatch(path):
            container = self._find(match[1])
            if container is None:
                return error(404, f"No such container: {match[1]}")
            return Response(200, json.dumps(_details(container)).encode())
        return error(404, f"{path} is not available: {READ_ONLY}")

    def _list(self, query: str) -> Response:
        try:
            wanted = _label_filters(query)
        except (ValueError, RecursionError) as problem:
            return error(400, f"invalid filters: {problem}")
        summaries = (text for ident, text in self._summaries.items() if _matches(self._containers[ident], wanted))
        return Response(200, b"[%s]" % b",".join(summaries))

    def _all_networks(self) -> list[Json]:
        names = (name for container in self._containers.values() for name, _ in container.addresses)
        return [
            {"Name": name, "Id": _network_id(name), "Scope": "local", "Driver": "weavemesh", "Labels": {}}
            for name in dict.fromkeys((DOCKER_NETWORK, *names))
        ]

    def _find(self, name: str) -> ListedContainer | None:
        """Return a container by its listed ID or, like Docker, by its name, short ID or own ID."""
        if name in self._containers:
            return self._containers[name]
        prefix = name[:DOCKER_PART] if len(name) >= SHORT_ID_SIZE else "/"
        return next(
            (item for item in self._containers.values() if item.name == name or item.id.startswith(prefix)), None
        )


def route_of(path: str) -> str:
    """Return a request's path, decoded and without the API version."""
    return VERSION_PREFIX.sub("", unquote(path))


def event(action: str, ident: str = NO_CONTAINER) -> bytes:
    """Encode the event of a container. Clients take it only as a hint to list the containers again."""
    actor = {"ID": ident, "Attributes": {}}
    body = {"Type": "container", "Action": action, "Actor": actor, "status": action, "id": ident, "scope": "local"}
    return json.dumps(body).encode() + b"\n"


def error(status: int, message: str) -> Response:
    """Return an error in Docker's format."""
    return Response(status, json.dumps({"message": message}).encode())


def _label_filters(query: str) -> list[str]:
    """Return the `KEY` or `KEY=VALUE` filters of a query. Raises: ValueError."""
    filters = json.loads(parse_qs(query).get("filters", ["{}"])[0])
    if not isinstance(filters, dict) or not isinstance(labels := filters.pop("label", []), list | dict):
        raise ValueError("expected a JSON object with a list for each filter")
    if filters:
        raise ValueError(f"only 'label' is supported, not {', '.join(map(repr, filters))}")
    return list(dict.fromkeys(map(str, labels)))


def _matches(container: ListedContainer, wanted: list[str]) -> bool:
    return all(any(text in (key, f"{key}={value}") for key, value in container.labels) for text in wanted)


def _summary(container: ListedContainer) -> Json:
    return {
        "Id": container.id,
        "Names": [f"/{container.name}"],
        "Labels": dict(container.labels),
        "State": "running",
        "Status": f"Up ({_health(container)})",
        "Ports": [{"PrivatePort": int(port[1]), "Type": port[2]} for port in _ports(container)],
        "HostConfig": {"NetworkMode": _network_mode(container)},
        # Prometheus crashes without this.
        "NetworkSettings": {"Networks": _networks(container)},
    }


def _details(container: ListedContainer) -> Json:
    ports = dict.fromkeys(port[0] for port in _ports(container))
    return {
        "Id": container.id,
        "Name": f"/{container.name}",
        "State": {"Status": "running", "Running": True, "Health": {"Status": _health(container)}},
        "Config": {"Labels": dict(container.labels)},
        "HostConfig": {"NetworkMode": _network_mode(container)},
        "NetworkSettings": {"Ports": ports, "Networks": _networks(container)},
    }


def _health(container: ListedContainer) -> str:
    """Return Docker's word for the state. A container that is stopping must get no new requests."""
    return {READY: "healthy", STARTING: "starting"}.get(container.state, "unhealthy")


def _ports(container: ListedContainer) -> Iterator[re.Match[str]]:
    """Yield the valid ports. Any host may have written them, and one invalid number would fail a client's list."""
    return (port for port in map(PORT.fullmatch, container.ports) if port and int(port[1]) <= 65_535)


def _networks(container: ListedContainer) -> Json:
    """Return the container's first address of each family on each network."""
    networks: Json = {name: {"NetworkID": _network_id(name)} for name, _ in container.addresses}
    for name, cidr in reversed(container.addresses):
        address, _, prefix = cidr.partition("/")
        keys = ("GlobalIPv6Address", "GlobalIPv6PrefixLen") if ":" in address else ("IPAddress", "IPPrefixLen")
        networks[name].update(zip(keys, (address, int(prefix)), strict=True))
    return networks


def _network_mode(container: ListedContainer) -> str:
    names = [name for name, _ in container.addresses]
    return DOCKER_NETWORK if DOCKER_NETWORK in names else names[0]


def _network_id(name: str) -> str:
    """Return an ID that is the same on all hosts, unlike the IDs of the plugin's networks."""
    return hashlib.sha256(name.encode()).hexdigest()
