"""Chooses the name, namespace and ports that the web UI's topology map shows for each container.

A container runtime's hexadecimal ID is never used as a name.
"""

import re

from core.containers.index import by_holder
from core.defaults import ENDPOINT
from core.facts.index import FactIndex
from core.facts.keys import read_attachment_key, read_workload_key
from core.facts.types import AttachmentRecord, WorkloadRecord
from core.policy.workloads import VISIBLE
from core.types import PeerName
from core.views.status import Status

HASH = re.compile(f"({ENDPOINT})?[0-9a-f]{{12,}}")
"""The ID of a container or endpoint, or the prefix of one that Docker uses as the default hostname."""


class ContainerNames:
    """The names of the containers of all hosts. O(names and workloads)."""

    def __init__(self, status: Status, facts: FactIndex) -> None:
        domain = f".{status.config.domain}".lower()
        self._records = by_holder(facts)
        self._on_named_network = {
            (peer, read_attachment_key(key)[0]) for peer, key, record in facts.all(AttachmentRecord) if record.network
        }
        self._host_names: dict[tuple[str, str], list[str]] = {}
        for entry in status.names:
            name = entry.name[: -len(domain)] if entry.name.lower().endswith(domain) else entry.name.rstrip(".")
            if (entry.peer, entry.container) in self._on_named_network:
                name = name.rpartition(".")[0]
            self._host_names.setdefault((entry.peer, entry.container), []).append(name)
        self._hosts = {peer.peer: peer.nickname for peer in status.mesh.peers}
        self._workloads = {
            (writer, read_workload_key(key)): record for writer, key, record in facts.all(WorkloadRecord)
        }

    def name_of(self, peer: PeerName, container: str) -> str:
        """Return the pod name, Docker name or hostname of a container, or an empty string.

        A custom hostname takes precedence over the Docker name, because other containers use it to connect. On a
        named network, DNS names end in the network's name, so the Docker name is used.
        """
        record, workload = self._records.get((peer, container)), self._workloads.get((peer, container))
        if record is not None and (peer, container) in self._on_named_network and _is_name(record.name):
            return record.name
        workload_name = workload.name if workload is not None and _is_name(workload.name) else ""
        is_pod = workload is not None and workload.uid != container
        host_names = [name for name in self._host_names.get((peer, container), ()) if _is_name(name)]
        if workload_name and (is_pod or workload_name in host_names or not host_names):
            return workload_name
        if host_names:
            return min(host_names, key=lambda name: (len(name), name))
        if record is not None and _is_name(record.name):
            return record.name
        # In a lab, a container's network namespace is prefixed with the names of the lab and the host.
        own = container.rpartition(f"-{self._hosts.get(peer, '')}.")[2]
        return own if _is_name(own) else ""

    def namespace_of(self, peer: PeerName, container: str) -> str:
        """Return the namespace of a pod, or the Compose project of a container; empty if it has none."""
        workload = self._workloads.get((peer, container))
        return workload.namespace if workload is not None and _is_name(workload.namespace) else ""

    def ports_of(self, peer: PeerName, container: str) -> tuple[str, ...]:
        """Return the ports that a pod names, `8080/tcp http`, or else those that a Docker container exposes."""
        record = self._records.get((peer, container))
        workload = self._workloads.get((peer, container))
        pairs = [port.partition("=") for port in workload.ports] if workload is not None else []
        return tuple(f"{port} {name}" for name, _, port in pairs) or (record.exposed if record else ())


def _is_name(text: str) -> bool:
    """Return whether a string is suitable as a display name. Names from other hosts are untrusted."""
    return VISIBLE.fullmatch(text) is not None and text.isprintable() and HASH.fullmatch(text) is None
