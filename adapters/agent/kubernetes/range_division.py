"""Stores in the API server the peers among which the address range is initially divided.

All nodes must use the same division, or two pods could get the same address. The first write wins, because the server
rejects an update of an object that has changed since it was read. The division is stored in the ConfigMap
`kube-system/weave-net`, which is created and deleted with the manifest.

`node_agent` runs a `RangeDivision`, which retries until it gets a response. It checks again after every new node list:
a server that was restored from a backup may have lost the division, and the nodes then write it back.
`core.membership.kubernetes_nodes.ClusterNodes` computes the proposal, and `core.ipam.bootstrap` explains why nodes do
not vote.

Source: kubernetes.io/docs/reference/using-api/api-concepts, "Resource versions"; `kube-utils` of Weave Net.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping

from adapters.agent.kubernetes.api_client import MISSING, ApiClient, ApiError, Json, pause
from core.config import WEAVE_NET
from core.ipam.bootstrap import NAMES_MAX
from core.log_level import LogLevel, WriteLog

NAMESPACE, NAME = "kube-system", "weave-net"
FOLDER = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
CONFLICT = 409
"""Status of HTTP if an object has changed since it was read, or exists already."""
TRIES_MAX = 5
"""Each failure means that another node has written, and hardly more than one change is ever made."""
CHECK_S = 0.5
"""Between two looks whether this node can say how to divide the range. Pods of a new cluster wait for that."""
RETRY_S, RETRY_MAX_S = 2.5, 60.0
"""The least and the longest wait after a failure; it doubles each time."""
PEER = re.compile(rf"[0-9a-f:]{{1,64}}|{WEAVE_NET}")


class RangeDivision:
    """Learns how the range is divided, and has the server keep what this node knows or proposes."""

    def __init__(
        self,
        client: ApiClient,
        universe: str,
        division: Callable[[], tuple[str, ...]],
        report: Callable[[tuple[str, ...]], None],
        note: WriteLog,
    ) -> None:
        """`universe` is the range; empty if the server does not keep how it is divided.

        `division` says what this node knows or proposes, `report` gets the division that counts whenever it is another
        one, and `note` gets level and text for the log.
        """
        self._client = client
        self._universe = universe
        self._division = division
        self._report = report
        self._note = note
        self._kept: tuple[str, ...] = ()
        self._is_doubted = asyncio.Event()
        self.trouble = ""
        """Why the server does not keep the division, for people; empty if it does."""

    def recheck(self) -> None:
        """Ask the server again: it has just sent all nodes anew, and may have lost what it kept."""
        self._is_doubted.set()

    async def run(self) -> None:
        """Work until cancelled."""
        while True:
            await self._is_doubted.wait()
            self._is_doubted.clear()
            if self._universe:
                await self._settle()

    async def _settle(self) -> None:
        """Ask until there is a division."""
        has_asked, wait_s = False, RETRY_S
        while True:
            names = self._division()
            if has_asked and not names:
                await asyncio.sleep(CHECK_S)
                continue
            try:
                kept = await keep(self._client, self._universe, names)
            except ApiError as error:
                self._fail(str(error))
                await pause(wait_s)
                wait_s = min(2 * wait_s, RETRY_MAX_S)
                continue
            has_asked, self.trouble = True, ""
            if kept:
                break
        if kept != self._kept:
            self._kept = kept
            self._report(kept)

    def _fail(self, why: str) -> None:
        is_new = not self.trouble
        self.trouble = (
            f"the API server does not keep how the range of addresses is divided: {why}. On a new cluster no pod gets "
            "an address before it does: apply the manifest of this version"
        )
        if is_new:
            self._note(LogLevel.WARNING, self.trouble)


async def keep(client: ApiClient, universe: str, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return the division that counts: the one that is kept, or else `names`, which are kept from now on.

    Without names nothing is written, and the result may be empty. Raises: ApiError.
    """
    # Keys of a ConfigMap have few characters.
    key = "divided-among." + re.sub(r"[^0-9a-z.]", "_", universe)
    for _ in range(TRIES_MAX):
        found = await _read(client)
        data = (found or {}).get("data") or {}
        kept = _peers(data.get(key) if isinstance(data, Mapping) else None)
        if kept or not names:
            return kept
        try:
            if found is None:
                about = {"name": NAME, "namespace": NAMESPACE}
                made = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": about, "data": {key: " ".join(names)}}
                await client.write("POST", FOLDER, made)
            else:
                # It has the version that was read.
                await client.write("PUT", f"{FOLDER}/{NAME}", {**found, "data": {**data, key: " ".join(names)}})
        except ApiError as error:
            if error.status != CONFLICT:
                raise
        else:
            return names
    raise ApiError(f"ConfigMap {NAMESPACE}/{NAME} changes all the time")


async def _read(client: ApiClient) -> Json | None:
    try:
        return await client.read(f"{FOLDER}/{NAME}")
    except ApiError as error:
        if error.status == MISSING:
            return None
        raise


def _peers(text: object) -> tuple[str, ...]:
    """Read what is kept. Raises: ApiError if somebody has written something else there."""
    names = tuple(text.split()) if isinstance(text, str) else ()
    if len(names) > NAMES_MAX or not all(map(PEER.fullmatch, names)):
        raise ApiError(f"ConfigMap {NAMESPACE}/{NAME} has no names of peers, but {str(text)[:60]!r}")
    return names
