"""Keeps an agent from starting in a cluster that still runs Weave Net, unless `migrate.py` has installed it.

Both products use the same object names, so `kubectl apply` of weavenet's manifest replaces Weave Net's pods in a
rolling update. An agent that started then would assign the addresses of running pods again. It exits instead, before it
changes the node, and its unready pod stops the rolling update.
"""

import asyncio
import os

from adapters.agent.kubernetes import uninstall
from adapters.agent.kubernetes.api_client import MISSING, ApiClient, ApiError, Json, metadata_of
from adapters.agent.kubernetes.api_credentials import load_api_access
from adapters.agent.kubernetes.node_agent import NAMESPACES
from adapters.agent.kubernetes.range_division import CONFIG_MAPS_PATH, NAME, NAMESPACE
from adapters.agent.migration.kubernetes.cluster import PEER_LIST
from adapters.agent.part import StartError
from adapters.agent.runtimes.cni.install import READY
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options.kubernetes import FLAG, KubernetesOptions
from adapters.shared.options.settings import Settings

API_TIMEOUT_S, RETRY_S = 15.0, 1.0
"""A node's first agent waits this long for kube-proxy. It then starts, and reports the unreachable API server."""
ADVICE = (
    f"Nothing was changed. Restore Weave Net with 'kubectl -n {NAMESPACE} rollout undo daemonset/{NAME}', and then "
    "replace it with migrate.py; see docs/how-to/kubernetes-move.md"
)


def refuse_weave_net(settings: Settings, options: KubernetesOptions, *, has_router_port: bool) -> None:
    """Check this node and, at its first start, the other nodes. Raises: StartError."""
    # A node on which weavenet has already attached pods since the boot must keep its agent.
    if has_router_port and not (settings.runtime / READY).exists():
        raise StartError(
            f"this node is on Weave Net's network, and no migration is in progress. {ADVICE}. If you have removed "
            "Weave Net and its pods may restart, reboot this node instead"
        )
    if os.environ.get(uninstall.VARIABLE) and not (settings.data / JOURNAL_FILE).exists():
        pod = asyncio.run(find_old_pod(ApiClient(load_api_access(options, os.environ))))
        if pod:
            raise StartError(f"the pod {pod} runs Weave Net, and no migration is in progress. {ADVICE}")


async def find_old_pod(client: ApiClient) -> str:
    """Return the name of a pod of Weave Net, and close the client; empty if there is none, or no response."""
    try:
        async with asyncio.timeout(API_TIMEOUT_S):
            while True:
                try:
                    return await _old_pod(client)
                except ApiError as error:
                    if error.status == MISSING:
                        return ""
                await asyncio.sleep(RETRY_S)
    except TimeoutError:
        return ""
    finally:
        await client.close()


async def _old_pod(client: ApiClient) -> str:
    # The annotation saves listing the pods in clusters that have never run Weave Net.
    if PEER_LIST not in (metadata_of(await client.read(f"{CONFIG_MAPS_PATH}/{NAME}")).get("annotations") or {}):
        return ""
    pods, _ = await client.items(f"{NAMESPACES}/{NAMESPACE}/pods")
    return next((str(metadata_of(pod).get("name")) for pod in pods if _is_weave_net(pod)), "")


def _is_weave_net(pod: Json) -> bool:
    match pod:
        case {"metadata": {"labels": {"name": name}} as metadata, "spec": {"containers": list(containers)}}:
            return name == NAME and not metadata.get("deletionTimestamp") and not any(map(_is_agent, containers))
    return False


def _is_agent(container: object) -> bool:
    return isinstance(container, dict) and FLAG in f"{container.get('command')} {container.get('args')}"
