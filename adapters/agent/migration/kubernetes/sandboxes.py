"""Finds out which pod each of Weave Net's interfaces belongs to.

Weave Net's router (its daemon) knows the sandbox ID of each address, and the runtime's CNI cache knows the pod of each
sandbox. Pod IPs in the API server would not do: Weave Net reuses an address at once, while a pod's status lags, so a
pod could get the labels, and thereby the policies, of its predecessor.

Source: `cachedInfo` in libcni's `api.go`, which containerd, CRI-O and cri-dockerd use.
"""

import json
from collections.abc import Iterable, Sequence
from dataclasses import replace

from adapters.agent.kubernetes.api_client import Json
from adapters.agent.kubernetes.api_objects import without_uid_conflicts
from adapters.agent.kubernetes.container_runtime import node_path
from adapters.agent.migration.kubernetes.state import OldPod
from adapters.shared.command_line import Failure
from adapters.shared.weave_net.api import Leases
from core.events import SetWorkload
from core.membership.migration import OldInterface

CACHES = ("/var/lib/cni/results", "/var/lib/cni/cache/results")


def identify(interfaces: Iterable[OldInterface], leases: Leases, items: Sequence[Json]) -> tuple[OldPod, ...]:
    """Return the pod of each interface; `items` are the API server's pods. Raises: Failure."""
    holders = {cidr.partition("/")[0]: holder for holder, cidrs in leases.items() for cidr in cidrs}
    listed = {(pod.namespace, pod.name): pod for pod in without_uid_conflicts(items, {})}
    pods = []
    for interface in interfaces:
        sandbox = next(filter(None, (holders.get(cidr.partition("/")[0]) for cidr in interface.cidrs)), "")
        arguments = _cni_arguments(sandbox, interface.ifname) if sandbox.isalnum() else {}
        namespace, name, uid = (arguments.get(f"K8S_POD_{what}", "") for what in ("NAMESPACE", "NAME", "UID"))
        if not name:
            raise Failure(
                f"cannot tell which pod has {' '.join(interface.cidrs) or interface.netns}: Weave Net has no lease for "
                f"it, or the container runtime has no record in {CACHES[0]}; recreate that pod"
            )
        if interface.is_filtered:
            raise Failure(f"pod {namespace}/{name} has tc filters, as for a bandwidth limit; move it to another node")
        pod = listed.get((namespace, name))
        if pod is not None and uid in ("", pod.uid):
            pods.append(OldPod(interface, replace(pod, container=sandbox)))
        else:
            pods.append(OldPod(interface, SetWorkload(sandbox, namespace, name, uid or name), is_deleted=True))
    return tuple(pods)


def _cni_arguments(sandbox: str, ifname: str) -> dict[str, str]:
    for file in (file for cache in CACHES for file in node_path(cache).glob(f"*-{sandbox}-{ifname}")):
        try:
            return {str(name): str(value) for name, value in json.loads(file.read_bytes())["cniArgs"]}
        except OSError, ValueError, LookupError, TypeError:
            continue
    return {}
