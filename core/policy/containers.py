"""Feeds the containers of all hosts, with their labels and addresses, into the policy compiler (`compiler`).

It combines three kinds of replicated records: container interfaces, workload metadata and Kubernetes nodes. A container
without workload metadata has no labels and is in the policy namespace `default`. Updates are incremental.
"""

from __future__ import annotations

from core.config import WEAVE_NET
from core.context import Context
from core.events import RemotePod, RemotePodsListed
from core.facts.keys import ATTACHMENT_PREFIX, node_key, read_attachment_key, read_turn_key, underlay_key
from core.facts.types import AttachmentRecord, NodeRecord, TurnRecord, UnderlayRecord, WorkloadRecord
from core.kernel.plan import EXPOSED, AttachmentId
from core.mesh.transports.underlay_and_mtu import addresses_of
from core.ordered_set import OrderedSet
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload, WorkloadId
from core.policy.model import PROTOCOLS
from core.policy.parse_network_policy import DEFAULT_NAMESPACE
from core.policy.verdicts import NamedPort
from core.policy.workloads import container_of, workload_of
from core.types import Address, PeerName, address_of, cidr_of, subnet_of


class Containers:
    """Watches the facts about containers."""

    def __init__(self, context: Context, tables: Tables) -> None:
        self._context = context
        self._tables = tables
        kinds = (AttachmentRecord, WorkloadRecord, NodeRecord, UnderlayRecord, TurnRecord)
        self._changed_keys = context.facts.watch_keys(kinds)
        self._attachments: dict[WorkloadId, dict[str, AttachmentRecord]] = {}

    @property
    def has_changes(self) -> bool:
        """Whether facts about containers have changed since `refresh`."""
        return bool(self._changed_keys)

    def refresh(self) -> None:
        """Process changed facts."""
        facts, changed = self._context.facts, OrderedSet[WorkloadId]()
        for peer, keys in self._changed_keys.items():
            attached = facts.of(peer, AttachmentRecord) if node_key() in keys else ()
            changed.add_all((peer, read_attachment_key(key)[0]) for key, _ in attached)
            for key in keys:
                if (address := read_turn_key(key)) is not None:
                    turn = facts.get(peer, key, TurnRecord)
                    counter = None if turn is None else (turn.turn, read_attachment_key(turn.holder)[0])
                    self._tables.set_turn(peer, address, counter)
                    continue
                if key == underlay_key():
                    container = EXPOSED[0]
                elif not key.startswith(ATTACHMENT_PREFIX):
                    container = container_of(key)
                else:
                    container = read_attachment_key(key)[0]
                    interfaces = self._attachments.setdefault((peer, container), {})
                    interfaces.pop(key, None)
                    record = facts.get(peer, key, AttachmentRecord)
                    if record is not None:
                        interfaces[key] = record
                        # For a host without such containers, the range may be an ordinary external network.
                        if record.network and peer == self._context.me:
                            self._add_networks(record)
                if container:
                    changed.add((peer, container))
        self._changed_keys.clear()
        for workload_id in changed:
            self._tables.set_workload(
                workload_id, self._workload(workload_id), is_local=workload_id[0] == self._context.me
            )

    def interfaces_of(self, container: WorkloadId) -> tuple[AttachmentId, ...]:
        """Return a container's interfaces, including those that do not exist in the kernel yet."""
        return tuple(map(read_attachment_key, self._attachments.get(container, ())))

    def _add_networks(self, record: AttachmentRecord) -> None:
        """Add the range of the named networks, and the subnet that a network has kept from an earlier range."""
        whole = subnet_of(self._context.config.network_range)
        self._tables.add_network(whole)
        for cidr in map(cidr_of, record.addresses):
            if cidr.address not in whole:
                self._tables.add_network(cidr.subnet)

    def _workload(self, container: WorkloadId) -> Workload | None:
        interfaces = self._attachments.get(container)
        if not interfaces:
            self._attachments.pop(container, None)
            return None
        addresses = {cidr_of(text).address: None for record in interfaces.values() for text in record.addresses}
        ascending = tuple(sorted(addresses))
        facts, peer = self._context.facts, PeerName(container[0])
        if container[1] == EXPOSED[0]:
            return Workload(None, addresses=ascending, underlay=addresses_of(facts, peer))
        node = facts.get(peer, node_key(), NodeRecord)
        record = workload_of(facts, peer, container[1])
        cluster = "" if node is None else node.cluster
        if record is None:
            return Workload(DEFAULT_NAMESPACE, addresses=ascending, cluster=cluster)
        return _labelled(record, ascending, cluster)


def set_remote_pods(tables: Tables, event: RemotePodsListed) -> None:
    """Add and remove pods that no host publishes.

    Their host is the placeholder `WEAVE_NET`. It sorts after every peer name, so a published container with the same
    address takes precedence (`Tables.holder`).
    """
    for address in event.removed:
        tables.set_workload((WEAVE_NET, address), None)
    for pod in event.pods:
        tables.set_workload((WEAVE_NET, pod.address), _labelled(pod, (address_of(pod.address),), event.cluster))


def _labelled(record: WorkloadRecord | RemotePod, addresses: tuple[Address, ...], cluster: str) -> Workload:
    labels = (text.partition("=") for text in record.labels)
    ports = tuple(sorted(dict.fromkeys(port for text in record.ports if (port := _port_of(text)) is not None)))
    pairs = tuple(sorted({key: value for key, _, value in labels}.items()))
    return Workload(record.namespace or DEFAULT_NAMESPACE, pairs, ports, addresses, cluster)


def _port_of(text: str) -> NamedPort | None:
    """Parse a named port such as `http=8080/tcp`. The input is untrusted."""
    name, _, rest = text.partition("=")
    number, _, protocol = rest.partition("/")
    kind = PROTOCOLS.get(protocol.upper())
    is_number = number.isascii() and number.isdigit() and len(number) <= 5
    return (name, kind, int(number)) if kind is not None and is_number and int(number) <= 65_535 else None
