"""An asynchronous Docker Engine API client for the proxy and the plugin.

Requests name the daemon's newest API version (`api_version.py`). The CLI has a blocking client of its own
(`adapters/command/docker_queries.py`). The CLI's code imports this module too, so it must use only the standard
library.
"""

import json
import re
from collections.abc import AsyncIterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote
lazy import asyncio
lazy import ssl

from adapters.shared.docker.api_version import versioned_path
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.socket_activation import SocketHolders
from adapters.shared.http_client import BAD, NOT_FOUND, Answer, RequestError, exchange_async, lines

NOT_MODIFIED = 304
"""The status for starting a running container, or for stopping a stopped one."""
JSON = "application/json"
TIMEOUT_S = 60.0
"""The response timeout; a daemon under load takes seconds."""
INSPECTIONS_MAX = 32
"""Maximum concurrent inspect requests, so that a full resync does not starve the daemon's other clients."""


class DockerError(RequestError):
    """The daemon rejected a request, or did not respond."""


class Missing(DockerError):
    """The daemon does not know the requested object."""


class DaemonStopped(DockerError):
    """The daemon is stopped, and a connection would start it through socket activation."""


class DockerEvent(NamedTuple):
    """A Docker event: a hint that a container or a network may have changed."""

    kind: str
    """`container` or `network`."""
    action: str
    """The event's `Action`, such as `start` or `die`."""
    identity: str
    """The ID of that container or network."""
    attributes: Mapping[str, str]
    """For example the `name`; for a network also the ID of the `container` that was connected or disconnected."""


def checked(path: str, response: Answer) -> bytes:
    """Return the body of a successful response. Raises: Missing, or DockerError with the daemon's message."""
    status, body = response
    if status < BAD or status == NOT_MODIFIED:
        return body
    try:
        text = str(json.loads(body)["message"])
    except ValueError, KeyError, TypeError:
        text = f"not found: {path}" if status == NOT_FOUND else f"status {status} with no error message"
    raise (Missing if status == NOT_FOUND else DockerError)(status, text)


class Docker:
    """One Docker daemon. Each method raises `DockerError`, and `Missing` if the daemon does not know the object."""

    def __init__(
        self,
        address: str,
        context: ssl.SSLContext | None = None,
        *,
        timeout_s: float = TIMEOUT_S,
        only_if_running: bool = False,
    ) -> None:
        """`address` is `unix://PATH` or `tcp://HOST:PORT`, the latter with TLS if there is a `context`.

        With `only_if_running`, a request never socket-activates a stopped daemon. This is for background requests that
        no user has made. It has no effect over TCP, because there is no way to see which process holds a remote port.
        """
        self.address = address
        """The daemon's address, as given."""
        self._context = context
        self._timeout_s = timeout_s
        self._inspect_slots = asyncio.Semaphore(INSPECTIONS_MAX)
        is_watched = only_if_running and address.startswith("unix://")
        self._holders = SocketHolders(address.removeprefix("unix://")) if is_watched else None
        self._scan_lock = asyncio.Lock()
        self._directory = ""

    # Containers and images.

    async def container(self, name: str) -> DockerContainer:
        """Inspect a container, by name or ID."""
        async with self._inspect_slots:
            return parse_container(await self._object(f"/containers/{quote(name, safe='')}/json"))

    async def summary(self, container: str) -> DockerContainer:
        """Return what the list of containers has about one. Unlike `container`, this works while it is starting."""
        items = await self._list({"id": [container]})
        if _ids(items) != (container,):
            raise Missing(NOT_FOUND, f"no such container: {container}")
        item = items[0]
        # The other names are those of links.
        name = min(map(str, item.get("Names") or [""]), key=lambda name: name.count("/"))
        return parse_container(
            {**item, "Name": name, "Config": item, "State": {"Running": item.get("State") == "running"}}
        )

    async def running(self) -> tuple[str, ...]:
        """Return the IDs of all running containers."""
        return _ids(await self._request("GET", "/containers/json"))

    async def existing(self) -> tuple[str, ...]:
        """Return the IDs of all containers."""
        return await self._containers({})

    async def exited(self) -> tuple[str, ...]:
        """Return the IDs of all exited containers."""
        return await self._containers({"status": ["exited"]})

    async def identity(self, name: str) -> str:
        """Return the ID of the container with a name; empty if there is none.

        This never blocks on a container's lock.
        """
        return next(iter(await self._containers({"name": [f"^/{re.escape(name)}$"]})), "")

    async def stopped_on(self, network: str) -> tuple[str, ...]:
        """Return the IDs of stopped containers that belong to a network, which is given by name."""
        return await self._containers({"network": [network], "status": ["created", "exited"]})

    async def create(self, body: Mapping[str, Any], platform: str) -> str:
        """Create a container without starting it; return its ID."""
        path = f"/containers/create?platform={quote(platform)}" if platform else "/containers/create"
        return str((await self._request("POST", path, body))["Id"])

    async def remove(self, container: str) -> None:
        """Force-remove a container and its anonymous volumes."""
        await self._request("DELETE", f"/containers/{container}?force=1&v=1")

    async def start(self, container: str) -> None:
        """Start a container, unless it is already running."""
        await self._request("POST", f"/containers/{container}/start")

    async def stop(self, container: str, timeout_s: int | None = None) -> None:
        """Stop a container, by default with its own grace period, unless it is already stopped."""
        await self._request("POST", f"/containers/{container}/stop" + ("" if timeout_s is None else f"?t={timeout_s}"))

    async def kill(self, container: str) -> None:
        """Kill a container."""
        await self._request("POST", f"/containers/{quote(container, safe='')}/kill")

    async def image(self, name: str, platform: Mapping[str, str] | None = None) -> Mapping[str, Any]:
        """Inspect an image; `platform` selects one variant of a multi-platform image."""
        query = f"?platform={quote(json.dumps(platform))}" if platform else ""
        return await self._object(f"/images/{quote(name, safe='/:@')}/json{query}")

    async def volumes(self) -> tuple[str, ...]:
        """Return the names of all volumes."""
        try:
            return tuple(str(volume["Name"]) for volume in (await self._object("/volumes"))["Volumes"] or ())
        except (KeyError, TypeError) as error:
            raise DockerError(0, "malformed list of volumes from the Docker daemon") from error

    # Networks.

    async def networks(self) -> tuple[Mapping[str, Any], ...]:
        """Return all networks, each with the endpoints that are on this host."""
        # Docker includes the endpoints only in the details of a single network, not in the list.
        networks = [await self.network(identity) for identity in _ids(await self._request("GET", "/networks"))]
        return tuple(item for item in networks if item is not None)

    async def network(self, name: str) -> Mapping[str, Any] | None:
        """Return the details of a network; None if it does not exist."""
        try:
            return await self._object(f"/networks/{quote(name, safe='')}")
        except Missing:
            return None

    async def create_network(self, name: str, driver: str, subnet: str, options: Mapping[str, str]) -> None:
        """Create a network that uses `driver` as both its network driver and its IPAM driver."""
        body = {
            "Name": name,
            "Driver": driver,
            "CheckDuplicate": True,
            "IPAM": {"Driver": driver, "Config": [{"Subnet": subnet}]},
            "Options": dict(options),
        }
        await self.create_network_from(body)

    async def create_network_from(self, request: Mapping[str, Any]) -> None:
        """Create any network, given the body of the API request."""
        await self._request("POST", "/networks/create", request)

    async def remove_network(self, name: str) -> None:
        """Remove a network."""
        await self._request("DELETE", f"/networks/{quote(name, safe='')}")

    async def reconnect(self, container: str, network: str, settings: Mapping[str, Any]) -> None:
        """Reconnect a stopped container from a deleted network to the current one of the same name."""
        path = f"/networks/{quote(network, safe='')}"
        await self._request("POST", f"{path}/disconnect", {"Container": container, "Force": True})
        await self.connect(container, network, settings)

    async def connect(self, container: str, network: str, settings: Mapping[str, Any]) -> None:
        """Connect a container to a network."""
        body = {"Container": container, "EndpointConfig": dict(settings)}
        await self._request("POST", f"/networks/{quote(network, safe='')}/connect", body)

    # The daemon itself.

    async def ping(self) -> None:
        """Send the cheapest request that the daemon answers."""
        await self._check_running()
        try:
            await self._versioned("/")
        except OSError as error:
            raise self._unreachable(error) from error

    async def info(self) -> Mapping[str, Any]:
        """Return the daemon's system information (`docker info`); this may be slow."""
        return await self._object("/info")

    async def directory(self) -> str:
        """Return the data directory of the daemon."""
        self._directory = self._directory or str((await self.info()).get("DockerRootDir") or "")
        return self._directory

    async def swarm_peers(self) -> tuple[str, ...]:
        """Return the addresses of the managers of the swarm. On a manager, return those of all hosts."""
        swarm = (await self.info()).get("Swarm") or {}
        if swarm.get("LocalNodeState") != "active":
            return ()
        own = str(swarm.get("NodeAddr") or "")
        addresses = [str(item["Addr"]).rpartition(":")[0] for item in swarm.get("RemoteManagers") or ()]
        if swarm.get("ControlAvailable"):
            nodes = await self._request("GET", "/nodes")
            addresses += [str((item.get("Status") or {}).get("Addr") or "") for item in nodes]
        return tuple(dict.fromkeys(address for address in addresses if address and address not in (own, "0.0.0.0")))

    async def events(self, kinds: tuple[str, ...], actions: tuple[str, ...]) -> AsyncIterator[DockerEvent]:
        """Yield events of these kinds of objects as they happen."""
        await self._check_running()
        query = quote(json.dumps({"type": kinds, "event": actions}))
        try:
            path = await self._versioned(f"/events?filters={query}")
            async for line in lines(self.address, path, context=self._context):
                yield _event(line)
        except OSError as error:
            raise self._unreachable(error) from error
        except RequestError as error:
            raise DockerError(error.status, str(error)) from error

    async def _containers(self, filters: Mapping[str, Any]) -> tuple[str, ...]:
        return _ids(await self._list(filters))

    async def _list(self, filters: Mapping[str, Any]) -> Any:  # arbitrary JSON
        return await self._request("GET", f"/containers/json?all=1&filters={quote(json.dumps(filters))}")

    async def _object(self, path: str) -> Mapping[str, Any]:
        value = await self._request("GET", path)
        if not isinstance(value, dict):
            # A name that contains dots and slashes may resolve to another API route.
            raise Missing(NOT_FOUND, f"not found: {path}")
        return value

    async def _request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:  # arbitrary JSON
        """Send a request and return the parsed response; None if it is empty."""
        data, kind = (b"", "") if body is None else (json.dumps(body).encode(), JSON)
        await self._check_running()
        try:
            versioned = await self._versioned(path)
            response = await exchange_async(
                self.address, method, versioned, data, kind, timeout_s=self._timeout_s, context=self._context
            )
        except OSError as error:
            raise self._unreachable(error) from error
        raw = checked(path, response)
        try:
            return json.loads(raw) if raw else None
        except ValueError as error:
            raise DockerError(0, f"Docker's response to {path} is not valid JSON: {error}") from error

    async def _versioned(self, path: str) -> str:
        return await versioned_path(self.address, path, timeout_s=self._timeout_s, context=self._context)

    async def _check_running(self) -> None:
        """Raise DaemonStopped if `only_if_running` is set and a request would socket-activate the daemon."""
        holders = self._holders
        if holders is None or holders.is_holder_unchanged():
            return
        async with self._scan_lock:
            if not holders.is_holder_unchanged() and await asyncio.to_thread(holders.is_daemon_stopped):
                text = f"the daemon at {self.address} is stopped; not connecting, to avoid socket activation"
                raise DaemonStopped(0, text)

    def _unreachable(self, error: OSError) -> DockerError:
        return DockerError(0, f"{self.address} is not responding: {str(error) or 'timeout'}")


def _ids(items: Any) -> tuple[str, ...]:  # arbitrary JSON
    try:
        return tuple(str(item["Id"]) for item in items)
    except (KeyError, TypeError) as error:
        raise DockerError(0, f"malformed list from the Docker daemon: {error!r}") from error


def _event(line: bytes) -> DockerEvent:
    try:
        event = json.loads(line)
        actor = event["Actor"]
        return DockerEvent(str(event["Type"]), str(event["Action"]), str(actor["ID"]), actor.get("Attributes") or {})
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise DockerError(0, f"malformed event from the Docker daemon: {line[:200]!r}") from error
