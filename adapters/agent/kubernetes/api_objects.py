"""Parses nodes, pods and other objects in Kubernetes API responses. An invalid field is treated as missing."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address

from adapters.agent.kubernetes.api_client import Json, metadata_of
from core.events import ClusterNode, SetWorkload

CONFIG_HASH, CONFIG_MIRROR = "kubernetes.io/config.hash", "kubernetes.io/config.mirror"
"""Annotations of static pods. The first holds the UID by which the runtime knows the pod. They are untrusted, because
anyone who may create pods can set them."""
NETWORK = "NetworkUnavailable"
"""The node condition that prevents scheduling while it is True."""
MIGRATION_LABEL, PENDING, REQUESTED = "weavenet/migration", "pending", "requested"
"""The label of a node during a migration from Weave Net, and its values while the node still runs Weave Net."""
MARK_REASON = "WeaveIsUp"
ADDRESSES_MAX = 16
TEXT_SIZE_MAX = 253


@dataclass(frozen=True, slots=True)
class Node:
    """The fields of a Node that matter to the network."""

    about: ClusterNode
    created: str
    """The creation timestamp, which sorts chronologically."""
    has_agent: bool
    """Whether the node runs Linux, and can therefore run an agent."""
    is_marked: bool
    """Whether the node's status already reports its network as available."""


def node_of(item: Json) -> Node | None:
    """Parse a Node; None if it has no name or UID."""
    about = metadata_of(item)
    name, uid = _text(about.get("name")), _text(about.get("uid"))
    if not name or not uid:
        return None
    status, labels = _part(item, "status"), _part(about, "labels")
    addresses = _list(status, "addresses")[:ADDRESSES_MAX]
    if labels.get(MIGRATION_LABEL) in (PENDING, REQUESTED):
        # Its port belongs to Weave Net's router, and a starting agent would wait for it.
        addresses = []
    inside = tuple(_text(entry.get("address")) for entry in addresses if entry.get("type") == "InternalIP")
    outside = tuple(_text(entry.get("address")) for entry in addresses if entry.get("type") == "ExternalIP")
    conditions = _list(status, "conditions")
    return Node(
        ClusterNode(name, uid, inside or outside, outside),
        created=_text(about.get("creationTimestamp")),
        has_agent=labels.get("kubernetes.io/os", "linux") == "linux" and labels.get("type") != "virtual-kubelet",
        is_marked=any(item.get("type") == NETWORK and item.get("status") == "False" for item in conditions),
    )


def has_run_weave(node: Json) -> bool:
    """Return whether a Node has the mark of an agent, or of Weave Net."""
    return any(item.get("reason") == MARK_REASON for item in _list(_part(node, "status"), "conditions"))


def pod_of(item: Json) -> SetWorkload | None:
    """Return a pod's published metadata, without a container ID; None if it has no name or UID.

    The UID is the one that the container runtime uses. For most pods the API server has the same one, but the mirror
    pod of a static pod gets a new UID each time it is created.
    """
    about, spec = metadata_of(item), _part(item, "spec")
    namespace, name, uid = (_text(about.get(field)) for field in ("namespace", "name", "uid"))
    if not name or not uid:
        return None
    labels = tuple(f"{key}={value}" for key, value in _part(about, "labels").items() if isinstance(value, str))
    # An init container that always restarts is a sidecar, and runs alongside the others.
    early = [container for container in _list(spec, "initContainers") if container.get("restartPolicy") == "Always"]
    ports = (port for container in (*_list(spec, "containers"), *early) for port in _named_ports(container))
    if is_static(item):
        uid = _text(_part(about, "annotations").get(CONFIG_HASH)) or uid
    return SetWorkload("", namespace, name, uid, tuple(sorted(labels)), tuple(sorted(dict.fromkeys(ports))))


def pod_address(item: Json, *, except_on: str) -> str:
    """Return the IPv4 address that a pod has on the pod network; empty if it has none, or is on the given node."""
    spec, status = _part(item, "spec"), _part(item, "status")
    if spec.get("hostNetwork") or spec.get("nodeName") == except_on or status.get("phase") in ("Succeeded", "Failed"):
        return ""
    try:
        return str(IPv4Address(_text(status.get("podIP"))))
    except ValueError:
        return ""


def has_host_port(item: Json) -> bool:
    """Return whether a pod on the pod network requests a `hostPort`."""
    spec = _part(item, "spec")
    containers = () if spec.get("hostNetwork") else (*_list(spec, "containers"), *_list(spec, "initContainers"))
    return any(port.get("hostPort") for container in containers for port in _list(container, "ports"))


def ranges_of(service_cidr: Json) -> list[str]:
    """Return the ranges of a ServiceCIDR."""
    cidrs = _part(service_cidr, "spec").get("cidrs")
    return list(map(_text, cidrs)) if isinstance(cidrs, list) else []


def string_fields(item: Json, entries: str, field: str) -> list[str]:
    """Return one field of each entry of a list."""
    return [_text(entry.get(field)) for entry in _list(item, entries)]


def is_static(item: Json) -> bool:
    """Return whether a pod claims to be a static pod."""
    return CONFIG_MIRROR in _part(metadata_of(item), "annotations")


def without_uid_conflicts(items: Iterable[Json], known: Mapping[str, SetWorkload]) -> Iterator[SetWorkload]:
    """Yield the pods of a list, except those that claim another pod's UID. The order of the list does not matter.

    `known` has the published pods by UID. A UID that only static pods claim, and more than one, has no owner until the
    runtime attaches one of them.
    """
    owners, claims = dict[str, SetWorkload](), dict[str, list[SetWorkload]]()
    for item in items:
        pod = pod_of(item)
        if pod is not None:
            claims.setdefault(pod.uid, []).append(pod)
            if not is_static(item):
                owners[pod.uid] = pod
    for uid, pods in claims.items():
        owner = known.get(uid) or owners.get(uid) or (pods[0] if len(pods) == 1 else None)
        yield from (pod for pod in pods if owner is not None and is_same(pod, owner))


def is_same(pod: SetWorkload, other: SetWorkload) -> bool:
    """Return whether two records with the same UID describe the same pod."""
    return (pod.namespace, pod.name) == (other.namespace, other.name)


def _named_ports(container: Json) -> Iterator[str]:
    for port in _list(container, "ports"):
        name, number = _text(port.get("name")), port.get("containerPort")
        if name and isinstance(number, int):
            yield f"{name}={number}/{(_text(port.get('protocol')) or 'TCP').lower()}"


def _part(item: Json, name: str) -> Json:
    value = item.get(name)
    return value if isinstance(value, Mapping) else {}


def _list(item: Json, name: str) -> list[Json]:
    value = item.get(name)
    return [item for item in value if isinstance(item, Mapping)] if isinstance(value, list) else []


def _text(value: object) -> str:
    return value if isinstance(value, str) and len(value) <= TEXT_SIZE_MAX else ""
