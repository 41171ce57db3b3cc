"""Stores in a ConfigMap how a new cluster's pod address range is divided among its nodes.

Each node allocates pod addresses from its own share of the range. The initial shares follow from one list of nodes,
called the division. All nodes must use the same list, or two pods could get the same address. Any node may propose a
list, and the first one that is written to the ConfigMap `kube-system/weave-net` wins: the API server rejects an update
of an object that has changed since it was read.

Source: kubernetes.io/docs/reference/using-api/api-concepts, "Resource versions"; `kube-utils` of Weave Net.
"""

import asyncio
import re
from collections.abc import Callable, Mapping

from adapters.agent.kubernetes.api_client import MISSING, ApiClient, ApiError, Json, metadata_of, pause
from core.config import WEAVE_NET
from core.ipam.ring.bootstrap import NAMES_MAX
from core.log_level import LogLevel, WriteLog

NAMESPACE, NAME = "kube-system", "weave-net"
CONFIG_MAPS_PATH = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
WEAVE_NET_PEERS = "kube-peers.weave.works/peers"
CONFLICT = 409
"""The HTTP status code if an object has changed since it was read, or already exists."""
TRIES_MAX = 5
"""Each conflict means that another node has written, and there is rarely more than one write."""
CHECK_S = 0.5
"""The interval between checks whether this node can propose a division. Pods of a new cluster wait for it."""
RETRY_S, RETRY_MAX_S = 2.5, 60.0
"""The minimum and maximum of the exponential backoff after a failure."""
PEER = re.compile(rf"[0-9a-f:]{{1,64}}|{WEAVE_NET}")


class RangeDivision:
    """Reads the division of the range from the API server, or stores the one that this node knows or proposes.

    `node_agent` runs it, and `core.membership.kubernetes_nodes.ClusterNodes` computes the proposal.
    `core.ipam.ring.bootstrap` explains why the nodes do not vote instead. The ConfigMap is created and deleted with the
    manifest.
    """

    def __init__(
        self,
        client: ApiClient,
        universe: str,
        division: Callable[[], tuple[str, ...]],
        report: Callable[[tuple[str, ...]], None],
        log: WriteLog,
    ) -> None:
        """`universe` is the range; empty if its division is not stored in the API server.

        `division` returns what this node knows or proposes, `report` is called whenever the effective division changes,
        and `log` logs a message, given its level and text.
        """
        self._client = client
        self._universe = universe
        self._division = division
        self._report = report
        self._log = log
        self._kept: tuple[str, ...] = ()
        self._is_doubted = asyncio.Event()
        self.problem = ""
        """Why the division cannot be stored; empty if it can."""

    def recheck(self) -> None:
        """Check again after a new node list, because the server may have lost the division.

        That happens when the server is restored from a backup. The nodes then write the division back.
        """
        self._is_doubted.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._is_doubted.wait()
            self._is_doubted.clear()
            if self._universe:
                try:
                    await self._settle()
                except Exception:
                    # Try again when this job is restarted.
                    self._is_doubted.set()
                    raise

    async def _settle(self) -> None:
        """Retry until there is a division."""
        has_requested, wait_s = False, RETRY_S
        while True:
            names = self._division()
            if has_requested and not names:
                await asyncio.sleep(CHECK_S)
                continue
            try:
                kept = await keep(self._client, self._universe, names)
            except ApiError as error:
                self._fail(str(error))
                await pause(wait_s)
                wait_s = min(2 * wait_s, RETRY_MAX_S)
                continue
            has_requested, self.problem = True, ""
            if kept:
                break
        if kept != self._kept:
            self._kept = kept
            self._report(kept)

    def _fail(self, why: str) -> None:
        is_new = not self.problem
        self.problem = (
            f"the API server does not keep how the range of addresses is divided: {why}. On a new cluster no pod gets "
            "an address before it does: apply the manifest of this version"
        )
        if is_new:
            self._log(LogLevel.WARNING, self.problem)


async def keep(client: ApiClient, universe: str, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return the stored division. If there is none, store `names` and return them.

    Without names nothing is written, and the result may be empty. Raises: ApiError.
    """
    # ConfigMap keys allow only a limited character set.
    key = "divided-among." + re.sub(r"[^0-9a-z.]", "_", universe)
    for _ in range(TRIES_MAX):
        stored = await _read(client)
        data = (stored or {}).get("data") or {}
        kept = _peers(data.get(key) if isinstance(data, Mapping) else None)
        if kept or not names:
            return kept
        try:
            if stored is None:
                about = {"name": NAME, "namespace": NAMESPACE}
                config_map = {
                    "apiVersion": "v1",
                    "kind": "ConfigMap",
                    "metadata": about,
                    "data": {key: " ".join(names)},
                }
                await client.write("POST", CONFIG_MAPS_PATH, config_map)
            else:
                # The object includes the resource version that was read.
                await client.write(
                    "PUT", f"{CONFIG_MAPS_PATH}/{NAME}", {**stored, "data": {**data, key: " ".join(names)}}
                )
        except ApiError as error:
            if error.status != CONFLICT:
                raise
        else:
            return names
    raise ApiError(f"ConfigMap {NAMESPACE}/{NAME} changes all the time")


async def is_in_use(client: ApiClient) -> bool:
    """Return whether any agent has stored a division, or Weave Net its peers. Raises: ApiError."""
    stored = await _read(client) or {}
    return bool(stored.get("data")) or WEAVE_NET_PEERS in (metadata_of(stored).get("annotations") or ())


async def _read(client: ApiClient) -> Json | None:
    try:
        return await client.read(f"{CONFIG_MAPS_PATH}/{NAME}")
    except ApiError as error:
        if error.status == MISSING:
            return None
        raise


def _peers(text: object) -> tuple[str, ...]:
    """Parse the stored division. Raises: ApiError if it is malformed."""
    names = tuple(text.split()) if isinstance(text, str) else ()
    if len(names) > NAMES_MAX or not all(map(PEER.fullmatch, names)):
        raise ApiError(f"ConfigMap {NAMESPACE}/{NAME} has no names of peers, but {str(text)[:60]!r}")
    return names
