"""Lists and then watches one kind of Kubernetes resource, like a reflector in client-go.

The list is repeated when its resource version has expired, and on request (`relist`). Otherwise the watch resumes from
the last version. A response may be stale, because the server was restored from a backup or is a lagging replica. A list
that is older than the known state is therefore ignored, unless the server returns no newer one for `STALE_MAX_S`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence

from adapters.agent.kubernetes.api_client import GONE, ApiClient, ApiError, Json, pause, version_of

RETRY_S, RETRY_MAX_S = 0.5, 15.0
"""The least and the longest wait before the server is asked again; it doubles with every failure in a row."""
STALE_MAX_S = 600.0
"""After this long with older data only, the server has lost the newer ones."""


class Watcher:
    """Follows the objects of one path."""

    def __init__(
        self,
        client: ApiClient,
        path: str,
        selector: str,
        *,
        listed: Callable[[Sequence[Json], int], None],
        changed: Callable[[str, Json, int], None],
        trouble: Callable[[str], None],
    ) -> None:
        """`listed` gets all objects, and how new they are; `changed` gets `ADDED`, `MODIFIED` or `DELETED`, the object,
        and how new it is.

        `trouble` is told why the server does not answer, and an empty text when it does again.
        """
        self._client = client
        self._path = path
        self._selector = selector
        self._listed = listed
        self._changed = changed
        self._trouble = trouble
        self._version = ""
        """Where to go on; empty if a list is needed."""
        self._newest = 0
        self._stale_since_s: float | None = None
        self.status = 0
        """Status of HTTP of the last failure."""
        self._following: asyncio.Task[None] | None = None

    async def run(self) -> None:
        """Follow the objects until cancelled."""
        wait_s = RETRY_S
        while True:
            begun_at, begun_s = self._version, time.monotonic()
            self._following = asyncio.create_task(self._follow())
            try:
                await asyncio.wait([self._following])
            finally:
                self._following.cancel()
            if self._following.cancelled():
                # Somebody wants a list now.
                continue
            error = self._following.exception()
            if isinstance(error, ApiError):
                if error.status == GONE:
                    self._version = ""
                else:
                    self.status = error.status
                    self._trouble(str(error))
                    if begun_at and begun_at != self._version:
                        # The watch has worked, so this failure has nothing to do with those before.
                        wait_s = RETRY_S
                    wait_s = min(wait_s * 2, RETRY_MAX_S)
            elif error is not None:
                raise error
            else:
                wait_s = RETRY_S
                if time.monotonic() - begun_s >= RETRY_MAX_S:
                    # The server ends each watch some time. Whoever loses the right to begin another one misses the end.
                    continue
            await pause(wait_s)

    def relist(self) -> None:
        """List all objects now, unless a list is under way: it may take longer than whoever asks waits."""
        if self._version and self._following is not None:
            self._following.cancel()
        self._version = ""

    async def _follow(self) -> None:
        """List the objects if need be, and follow their changes to the end of one watch. Raises: ApiError."""
        if not self._version:
            items, version = await self._client.items(self._path, self._selector)
            if not version:
                # Taken for an empty list, it would delete everything: policies, for example.
                raise ApiError(f"{self._path}: the answer has no version, so it is no list")
            self._check_age(number_of(version))
            self._version, self._newest = version, number_of(version)
            self._trouble("")
            self._listed(items, self._newest)
        async for kind, item in self._client.watch(self._path, self._version, self._selector):
            version = version_of(item)
            self._version = version or self._version
            self._newest = max(self._newest, number_of(version))
            self._trouble("")
            if kind != "BOOKMARK":
                self._changed(kind, item, self._newest)

    def _check_age(self, version: int) -> None:
        """Refuse a list that is older than what is known. Raises: ApiError."""
        now_s = time.monotonic()
        if version >= self._newest:
            self._stale_since_s = None
            return
        self._stale_since_s = now_s if self._stale_since_s is None else self._stale_since_s
        if now_s - self._stale_since_s < STALE_MAX_S:
            raise ApiError(f"it answers with older data than before (version {version} after {self._newest})")


def number_of(version: str) -> int:
    """Return a version as a number, by which versions can be compared; 0 if it is none.

    They are numbers of the database's revisions in every release, and promised to be comparable since 1.35.
    """
    return int(version) if version.isascii() and version.isdigit() and len(version) < 20 else 0
