"""Keeps a node that has joined another Kubernetes cluster from reusing the state of its previous cluster.

`kubeadm reset` leaves /var/lib/weave and the bridge in place. The journal (the agent's database) then still records how
the previous cluster divided the address range among its nodes. With that journal, the node would assign addresses that
other nodes of the new cluster assign, too. It would also gossip the previous cluster's state into the new cluster.

The identity of the cluster is therefore saved beside the journal. Before the journal is opened, `prepare_node` compares
the saved identity with the identity that the API server reports. If the two differ:

- With no pod attached, the journal and weavenet's kernel state are discarded. The agents of the previous cluster may
  still dial this node, so the node remembers those agents and refuses their connections (`Config.former_peers`).
- With pods attached, nothing is discarded, and `ClusterChange` raises an alarm. The same applies if the API server
  reports its identity only after the agent has started.
"""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import asdict, replace
from pathlib import Path

from adapters.agent.kubernetes.api_client import ApiClient, ApiError
from adapters.agent.kubernetes.api_credentials import ApiAccess, load_api_access
from adapters.agent.kubernetes.node_agent import read_cluster_identity
from adapters.agent.part import AgentPart, StartError
from adapters.agent.storage.own_records import own_record
from adapters.shared.atomic_file import atomic_write
from adapters.shared.journal_query import query_journal
from adapters.shared.options.kubernetes import CLUSTER_FILE, KubernetesOptions
from adapters.shared.options.settings import Settings
from core.facts.keys import node_key
from core.facts.types import NodeRecord
from core.health.diagnostic import ReportedProblem, alarm
from core.health.problems import Problem
from core.log_level import LogLevel, WriteLog
from core.membership.kubernetes_cluster import ClusterMembership
from crdt.fact import Origin

SAME_SERVER_S = 2.0
"""How long the start waits for the API server as long as its URL and CA are unchanged. Restarts must not need it."""
OTHER_SERVER_S = 90.0
"""The same if they have changed. On a node that has just joined, kube-proxy has to start first."""
RETRY_S = 1.0


def prepare_node(settings: Settings, has_pods: Callable[[], bool], discard: Callable[[], None]) -> tuple[Settings, str]:
    """Discard the state of a previous cluster if that is safe; return the settings to start with, and a warning.

    `discard` removes the journal and the kernel objects. Call this before the event loop starts. Raises: StartError.
    """
    options, data = settings.of(KubernetesOptions), settings.data
    if options is None or (known := known_membership(data)) is None:
        return settings, ""
    access, warning = load_api_access(options, os.environ), ""
    try:
        is_in_use = has_pods()
    except OSError as error:
        is_in_use, warning = True, f"cannot list interfaces, so the cluster's identity is not checked: {error}"
    cluster = known.cluster if is_in_use else asyncio.run(_current_cluster(access, known))
    if known.has_moved_to(cluster):
        warning = f"this node has moved from cluster {known.cluster} to {cluster}; its previous state was discarded"
        known = known.leaving(_origins_in_journal(data), settings.config.peer)
        try:
            # The new identity is saved last, so that a start that is interrupted here is repeated.
            _save(data, known)
            discard()
            _save(data, known.joined(cluster, access.fingerprint()))
        except OSError as error:
            raise StartError(f"cannot discard the state of this node's previous cluster: {error}") from error
    elif _load(data) is None:
        # The journal is about to be updated with whatever cluster the API server reports.
        warning = _try_to_save(data, known) or warning
    return replace(settings, config=replace(settings.config, former_peers=known.former_peers)), warning


def known_membership(data: Path) -> ClusterMembership | None:
    """Return the cluster in which this node has last run; None if there is none."""
    return _load(data) or _membership_in_journal(data)


class ClusterChange(AgentPart):
    """Saves the identity of the cluster, or raises an alarm if it is not the one to which the journal belongs."""

    def __init__(self, data: Path, access: ApiAccess, identity: Callable[[], Awaitable[str]], log: WriteLog) -> None:
        """`data` is the directory of the journal. `identity` waits until the API server has reported it."""
        self._data = data
        self._access = access
        self._identity = identity
        self._log = log
        self._alarm: ReportedProblem | None = None

    def problems(self) -> Iterator[ReportedProblem]:
        """Yield the alarm about another cluster."""
        if self._alarm is not None:
            yield self._alarm

    async def run(self) -> None:
        """Compare the identities once."""
        cluster, saved = await self._identity(), _load(self._data)
        if saved is not None and saved.has_moved_to(cluster):
            self._alarm = alarm(
                Problem.FORMER_CLUSTER,
                f"this node has joined another Kubernetes cluster ({cluster}), but still allocates from the IPAM ring "
                f"of its previous cluster ({saved.cluster}), so pod addresses may be duplicated.",
                "Remove all pods from this node, run 'weave reset' on it, and restart its agent. If the cluster was "
                f"only rebuilt around the same nodes, delete {self._data / CLUSTER_FILE} and restart the agent",
            )
            self._log(LogLevel.WARNING, self._alarm.text)
            return
        current = ClusterMembership(cluster, self._access.fingerprint(), saved.former_peers if saved else ())
        if current != saved and (warning := await asyncio.to_thread(_try_to_save, self._data, current)):
            self._log(LogLevel.WARNING, warning)


async def _current_cluster(access: ApiAccess, known: ClusterMembership) -> str:
    """Return the identity of the cluster; the known one if its API server does not respond. Raises: StartError."""
    is_same_server = known.is_same_server(access.fingerprint())
    client, why = ApiClient(access), "no response"
    try:
        async with asyncio.timeout(SAME_SERVER_S if is_same_server else OTHER_SERVER_S):
            while True:
                try:
                    return await read_cluster_identity(client)
                except ApiError as error:
                    why = str(error)
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        if is_same_server:
            return known.cluster
        raise StartError(
            f"the URL or the CA of the API server has changed, so this node may have joined another cluster, and "
            f"{access.url} is not available to confirm that: {why}. Start the agent again when it is"
        ) from None
    finally:
        await client.close()


def _load(data: Path) -> ClusterMembership | None:
    """Read the file; None if it is missing or damaged."""
    try:
        fields = json.loads((data / CLUSTER_FILE).read_bytes())
        peers = tuple(Origin(str(peer), int(incarnation)) for peer, incarnation in fields["former_peers"])
        return ClusterMembership(str(fields["cluster"]), str(fields["server"]), peers)
    except OSError, ValueError, LookupError, TypeError:
        return None


def _save(data: Path, membership: ClusterMembership) -> None:
    """Replace the file atomically. Raises: OSError."""
    atomic_write(data / CLUSTER_FILE, json.dumps(asdict(membership)).encode())


def _try_to_save(data: Path, membership: ClusterMembership) -> str:
    """Save the file; return a warning if that fails."""
    try:
        _save(data, membership)
    except OSError as error:
        return f"cannot save the identity of the cluster in {data / CLUSTER_FILE}: {error.strerror or error}"
    return ""


def _membership_in_journal(data: Path) -> ClusterMembership | None:
    """Return the cluster that this node has last published, for a node without the file."""
    record = own_record(data, node_key(), NodeRecord)
    return None if record is None else ClusterMembership(record.cluster)


def _origins_in_journal(data: Path) -> list[Origin]:
    rows = query_journal(data, "SELECT peer, incarnation FROM streams ORDER BY peer, incarnation")
    return [Origin(*row) for row in rows]
