"""Lists and then watches one kind of Kubernetes resource, like a reflector in client-go.

When a watch ends, the next watch resumes from the last resource version seen. The objects are listed again only if that
version has expired, or if the caller requests it (`relist`).

A list may be older than the state that is already known, because the API server is a lagging replica or was restored
from a backup. Such a stale list is ignored. If the server returns only stale lists for `STALE_MAX_S`, it is assumed to
have lost the newer data, and its list is accepted.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

from adapters.agent.kubernetes.api_client import GONE, ApiClient, ApiError, Json, pause, version_of
from adapters.shared.jobs import report_failure

RETRY_S, RETRY_MAX_S = 0.5, 15.0
"""The minimum and maximum of the exponential backoff between failed requests."""
STALE_MAX_S = 600.0
"""After this long with only stale responses, the server is assumed to have lost the newer data."""


class Watcher:
    """Watches the objects of one API path."""

    def __init__(
        self,
        client: ApiClient,
        path: str,
        selector: str,
        *,
        listed: Callable[[Sequence[Json], int], None],
        changed: Callable[[str, Json, int], None],
        on_error: Callable[[str], None],
    ) -> None:
        """Set the callbacks.

        `listed` gets all objects and their resource version. `changed` gets `ADDED`, `MODIFIED` or `DELETED`, the
        object and its resource version. `on_error` gets the error of a failed request, and an empty string on recovery.
        """
        self._client = client
        self._path = path
        self._selector = selector
        self._listed = listed
        self._changed = changed
        self._on_error = on_error
        self._version = ""
        """The resource version to resume from; empty if a list is needed."""
        self._newest = 0
        self._stale_since_s: float | None = None
        self.status = 0
        """The HTTP status code of the last failure."""
        self._following: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Watch the objects until cancelled."""
        wait_s = RETRY_S
        while True:
            begun_at, begun_s = self._version, time.monotonic()
            self._following = asyncio.create_task(self._follow())
            try:
                await asyncio.wait([self._following])
            finally:
                self._following.cancel()
            if self._following.cancelled():
                # `relist` was called.
                continue
            error = self._following.exception()
            if isinstance(error, ApiError):
                if error.status == GONE:
                    self._version = ""
                else:
                    self.status = error.status
                    self._on_error(str(error))
                    if begun_at and begun_at != self._version:
                        # The watch was working, so the backoff starts over.
                        wait_s = RETRY_S
                    wait_s = min(wait_s * 2, RETRY_MAX_S)
            elif isinstance(error, Exception):
                # The change that was being processed is lost, so all objects are listed again.
                self._version, wait_s = "", min(wait_s * 2, RETRY_MAX_S)
                report_failure(f"watching {self._path}", error, 2 * wait_s)
            else:
                wait_s = RETRY_S
                if time.monotonic() - begun_s >= RETRY_MAX_S:
                    # Renew an expired watch at once: if the permissions are revoked during a pause, events are missed.
                    continue
            await pause(wait_s)

    def relist(self) -> None:
        """List all objects now. A list in progress is not restarted, since it may outlast the caller's timeout."""
        if self._version and self._following is not None:
            self._following.cancel()
        self._version = ""

    async def _follow(self) -> None:
        """List the objects if necessary, and process their changes until one watch ends. Raises: ApiError."""
        if not self._version:
            items, version = await self._client.items(self._path, self._selector)
            if not version:
                # Treating this as an empty list would delete all objects, such as policies.
                raise ApiError(f"{self._path}: the response is not a list: it has no resourceVersion")
            self._check_age(number_of(version))
            self._version, self._newest = version, number_of(version)
            self._on_error("")
            self._listed(items, self._newest)
        async for kind, item in self._client.watch(self._path, self._version, self._selector):
            version = version_of(item)
            self._version = version or self._version
            self._newest = max(self._newest, number_of(version))
            self._on_error("")
            if kind != "BOOKMARK":
                self._changed(kind, item, self._newest)

    def _check_age(self, version: int) -> None:
        """Reject a list that is older than the known state. Raises: ApiError."""
        now_s = time.monotonic()
        if version >= self._newest:
            self._stale_since_s = None
            return
        self._stale_since_s = now_s if self._stale_since_s is None else self._stale_since_s
        if now_s - self._stale_since_s < STALE_MAX_S:
            raise ApiError(f"it answers with older data than before (version {version} after {self._newest})")


def number_of(version: str) -> int:
    """Return a resource version as a comparable number; 0 if it is not numeric.

    Versions are etcd revisions in every release, and guaranteed to be comparable since 1.35.
    """
    return int(version) if version.isascii() and version.isdigit() and len(version) < 20 else 0
