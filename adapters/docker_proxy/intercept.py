"""Handlers for the Docker API requests that the proxy modifies: container create, start, inspect and exec.

All other requests pass through unchanged (`relay.py`). So does an invalid request, so that the client gets the daemon's
own error.
"""

import asyncio
import contextlib
import re
from collections.abc import Mapping
from urllib.parse import parse_qs, unquote

from adapters.docker_proxy.attacher import Attacher, AttachError
from adapters.docker_proxy.inherited_settings import HostSettingsReader, read_image_settings
from adapters.docker_proxy.json_edit import DocumentError, JsonEdit, bytes_of, document_of
from adapters.docker_proxy.relay import Exchange, Rejected
from adapters.docker_proxy.rewrite_create import ImageSettings, has_shim, rewrite, rewrite_start
from adapters.docker_proxy.user_settings import hide, strip_from_request
from adapters.shared.agent_client import NotRunning
from adapters.shared.docker.client import Docker
from adapters.shared.docker.proxy import SHIM
from adapters.shared.docker.unattached_containers import UNCHANGED
from adapters.shared.http_client import NOT_FOUND, RequestError
from adapters.shared.http_message import Request
from adapters.shared.options.docker_proxy import ProxyOptions

VERSION = r"^(?:/v[0-9.]+)?"
CREATE = re.compile(VERSION + r"/containers/create$")
START = re.compile(VERSION + r"/containers/([^/]+)/(?:re)?start$")
INSPECT = re.compile(VERSION + r"/containers/([^/]+)/json$")
EXEC = re.compile(VERSION + r"/containers/([^/]+)/exec$")
INSPECT_EXEC = re.compile(VERSION + r"/exec/([^/]+)/json$")
OK_STATUSES = (200, 204, 304)
CONFLICT = 409
"""The status for killing a container that is not running."""
DEFAULT_NETWORKS = ("bridge", "none")
"""The Docker networks that a container attached by the proxy can be on."""
IGNORED_SIZE_MAX = 7
"""The daemon ignores a start request's body up to this size, such as `{}` or `null`."""


class Interceptor:
    """Routes requests to their handlers."""

    def __init__(self, docker: Docker, attacher: Attacher, options: ProxyOptions) -> None:
        self._docker = docker
        self._attacher = attacher
        self._options = options
        self._host = HostSettingsReader(docker, attacher)

    def __call__(self, request: Request) -> Exchange | None:
        """Return the handler of a request; None to pass it on unchanged."""
        method, path = request.method, request.path
        if method == "POST":
            if CREATE.match(path):
                return _Create(request, self._docker, self._host, self._options)
            if match := START.match(path):
                return _Start(unquote(match[1]), self._docker, self._attacher, self._host, self._options)
            if match := EXEC.match(path):
                return _Exec(unquote(match[1]), self._docker, self._attacher)
        if method == "GET" and request.query != UNCHANGED:
            if match := INSPECT.match(path):
                return _Inspect(unquote(match[1]), self._attacher, self._options, is_exec=False)
            if self._options.rewrite_inspect and INSPECT_EXEC.match(path):
                return _Inspect("", self._attacher, self._options, is_exec=True)
        return None


class _Create:
    holds_response = False

    def __init__(self, request: Request, docker: Docker, host: HostSettingsReader, options: ProxyOptions) -> None:
        self._request = request
        self._docker = docker
        self._host = host
        self._options = options

    async def request(self, body: bytes) -> bytes:
        try:
            document = document_of(body)
            strip_from_request(document, self._options.dns_domain)
            query = parse_qs(self._request.query)
            image_request = self._image(document, "".join(query.get("platform", ())[:1]))
            image, host_settings = await asyncio.gather(image_request, self._host.read())
            if image is None:
                return body
            rewrite(document, query, image, self._options, host_settings)
        except DocumentError:
            return body
        except NotRunning as error:
            raise Rejected(error.status, f"cannot create the container: {error}") from error
        return bytes_of(document)

    async def response(self, status: int, body: bytes) -> bytes:
        raise AssertionError("not held")

    async def _image(self, body: JsonEdit, platform: str) -> ImageSettings | None:
        name = str(body.get("Image") or "")
        if not name:
            return None
        try:
            return await read_image_settings(body, platform, self._docker)
        except RequestError as error:
            # Do not forward the request: if the image appeared in the meantime, the container would lack the shim.
            status = error.status or 502
            raise Rejected(status, f"No such image: {name}" if status == NOT_FOUND else str(error)) from error


class _Start:
    holds_response = True

    def __init__(
        self, name: str, docker: Docker, attacher: Attacher, host: HostSettingsReader, options: ProxyOptions
    ) -> None:
        self._host = host
        self._name = name
        self._docker = docker
        self._attacher = attacher
        self._options = options
        self._since = 0
        self._preparing: asyncio.Task[None] | None = None

    async def request(self, body: bytes) -> bytes:
        self._since = self._attacher.moment
        try:
            # Inspect now, because the daemon blocks inspect requests while the container starts.
            inspected = await self._docker.container(self._name)
        except RequestError:
            return body
        self._name = inspected.id
        if not has_shim(inspected) or self._attacher.wants(inspected) is None:
            return body
        if len(body) <= IGNORED_SIZE_MAX:
            self._preparing = asyncio.ensure_future(self._attacher.prepare(inspected))
            return body
        try:
            document = document_of(body)
            rewrite_start(document, self._options, (await self._host.read()).dns_server)
        except DocumentError:
            return body
        except NotRunning as error:
            raise Rejected(error.status, f"cannot start the container: {error}") from error
        return bytes_of(document)

    async def response(self, status: int, body: bytes) -> bytes:
        if self._preparing is not None:
            # A pending allocation is repeated by the attach, which can report why it is stuck.
            self._preparing.cancel()
            await asyncio.wait([self._preparing])
        if status in OK_STATUSES:
            await self._ensure_attached()
        elif self._preparing is not None:
            with contextlib.suppress(RequestError):
                await self._attacher.not_started(self._name)
        return body

    async def _ensure_attached(self) -> None:
        """Ensure that the container is attached, or else kill it. Raises: Rejected."""
        try:
            await self._attacher.ensure_started(self._name, self._since)
        except AttachError as error:
            try:
                await self._docker.kill(self._name)
            except RequestError as failure:
                if failure.status not in (NOT_FOUND, CONFLICT):
                    raise Rejected(500, f"{error}; killing the container also failed: {failure}") from failure
            raise Rejected(500, str(error)) from error
        except NotRunning as error:
            raise Rejected(error.status, f"the container has started but is not attached yet: {error}") from error
        except RequestError as error:
            raise Rejected(error.status or 502, str(error)) from error


class _Exec:
    holds_response = False

    def __init__(self, name: str, docker: Docker, attacher: Attacher) -> None:
        self._name = name
        self._docker = docker
        self._attacher = attacher

    async def request(self, body: bytes) -> bytes:
        try:
            document = document_of(body)
            command = document.get("Cmd")
            inspected = await self._docker.container(self._name)
        except DocumentError, RequestError:
            return body
        argv = [command] if isinstance(command, str) else command
        if not argv or not isinstance(argv, list):
            return body
        if not self._attacher.must_wait(inspected):
            return body
        document.set("Cmd", [SHIM, *argv])
        return bytes_of(document)

    async def response(self, status: int, body: bytes) -> bytes:
        raise AssertionError("not held")


class _Inspect:
    holds_response = True

    def __init__(self, name: str, attacher: Attacher, options: ProxyOptions, *, is_exec: bool) -> None:
        self._options = options
        self._name = name
        self._attacher = attacher
        self._is_exec = is_exec

    async def request(self, body: bytes) -> bytes:
        return body

    async def response(self, status: int, body: bytes) -> bytes:
        if status != 200:
            return body
        try:
            document = document_of(body)
            if not self._is_exec:
                hide(document, self._options.dns_domain)
                await self._rewrite_addresses(document, self._name)
                return bytes_of(document)
            container = document.part("Container")
            if container.get("Id"):
                await self._rewrite_addresses(container, str(container.get("Id")))
                document.set("Container", container)
            return bytes_of(document)
        except DocumentError:
            return body

    async def _rewrite_addresses(self, document: JsonEdit, name: str) -> None:
        try:
            attachment = await self._attacher.describe(name) if self._options.rewrite_inspect else None
        except AttachError, RequestError:
            # Fall back to the daemon's address, which is also valid.
            return
        if attachment is None:
            return
        mac, address, prefix = attachment
        values = {"MacAddress": mac, "IPAddress": address, "IPPrefixLen": prefix}
        network = document.part("NetworkSettings")
        if network.get("IPAddress") is None:
            # From API 1.52 on, clients read these fields only from `Networks`.
            networks = network.part("Networks")
            for name in filter(networks.get, DEFAULT_NETWORKS):
                networks.set(name, _with_values(networks.part(name), values))
            network.set("Networks", networks)
        document.set("NetworkSettings", _with_values(network, values))


def _with_values(part: JsonEdit, values: Mapping[str, object]) -> JsonEdit:
    for name, value in values.items():
        part.set(name, value)
    return part
