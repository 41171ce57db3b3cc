"""Lists the containers of all hosts, attached or not, and decides which of them share a network.

On the overlay, `are_neighbours` decides that. `KnownContainer.overlay_links` is an index of the same rule, for views
that cannot afford to try every pair. On Docker's bridges, `KnownContainer.shared_bridges` decides it.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from core.attach.subnet_isolation import cidrs_of
from core.containers.index import all_containers, local_containers
from core.containers.names import network_label
from core.context import Context
from core.defaults import DEFAULT_BRIDGE, DOCKER_NETWORK, ENDPOINT
from core.facts.keys import read_attachment_key, read_workload_key
from core.facts.types import AttachmentRecord, ContainerRecord, LocalContainerRecord, NameRecord, WorkloadRecord
from core.kernel.plan import EXPOSED
from core.policy.bypass import other_addresses
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload
from core.policy.explain import AmbiguousTarget, Port, parse_port
from core.policy.workloads import title_of
from core.types import Address, Cidr, PeerName, Subnet, cidr_of, is_v4
from core.views.host_networks import HostNetworks
from core.wording.peer_names import PeerLabels, host_title


@dataclass(slots=True, eq=False)
class KnownContainer:
    """What the facts say about one container. It equals only itself."""

    peer: PeerName
    """Empty for an address that no container has."""
    name: str
    project: str = ""
    service: str = ""
    record: ContainerRecord | None = None
    """None unless Docker runs it on our networks."""
    interfaces: dict[Cidr, str] = field(default_factory=dict)
    """Its addresses on the overlay, each with the name of its network."""
    bridges: tuple[str, ...] = ()
    """Its user-defined bridge networks."""
    identities: list[str] = field(default_factory=list)
    """Its IDs and its names as a workload."""
    dns_names: list[str] = field(default_factory=list)
    """Registered or reserved, and absolute."""
    local: LocalContainerRecord | None = None
    """None unless it is on a user-defined bridge, or is a Compose service outside our networks."""
    owner: KnownContainer | None = None
    """Of a sidecar: the attached container whose network namespace it shares."""
    inner_subnets: tuple[Subnet, ...] = ()
    """The narrower subnets of other containers in which one of its addresses happens to lie."""
    holder: str = ""
    """The identity of one of its attachments; empty if it has none."""

    @property
    def is_container(self) -> bool:
        """False for a host and for an external address."""
        return bool(self.peer) and not self.is_called(EXPOSED[0])

    @property
    def is_unattached(self) -> bool:
        """Whether Docker runs it outside our networks. Its addresses and published ports are then unknown."""
        return self.local is not None and self.record is None and not self.interfaces

    @property
    def has_own_network(self) -> bool:
        """False if it is unattached, and its network mode is `host`, `none` or another container's."""
        return self.local is None or self.local.has_own_network or bool(self.bridges or self.interfaces)

    @property
    def network_owner(self) -> KnownContainer:
        """The container whose routes and policies apply to it: itself, unless it is a sidecar."""
        return self.owner or self

    @property
    def addresses(self) -> list[Address]:
        """Those of its `interfaces`."""
        return [cidr.address for cidr in self.interfaces]

    @property
    def overlay_address(self) -> Address | None:
        """An address that identifies it to policies, also as a target on a bridge, which has no `interfaces`."""
        described = map(cidr_of, self.record.addresses if self.record else ())
        return next((cidr.address for cidr in (*self.interfaces, *described)), None)

    @property
    def networks(self) -> list[str]:
        """Its networks on the overlay, sorted. All that do not span hosts by name count as `weave`."""
        return sorted(set(self.interfaces.values()))

    @property
    def docker_networks(self) -> list[str]:
        """The same under the names that Docker has for them."""
        if self.record is None or not self.interfaces:
            return self.networks
        names = sorted({entry.rpartition(" ")[0] for entry in self.record.networks})
        return names or ([self.record.network] if self.record.network else self.networks)

    @property
    def endpoints(self) -> list[str]:
        """Its identities on the networks of the Docker plugin."""
        return [holder for holder in self.record.holders if holder.startswith(ENDPOINT)] if self.record else []

    @property
    def subnets(self) -> list[Subnet]:
        """Those of its `interfaces`."""
        return [cidr.subnet for cidr in self.interfaces]

    @property
    def overlay_links(self) -> list[Subnet]:
        """An index for `reaches`: it reaches an interface of exactly those containers that share one of these."""
        return [*self.subnets, *self.inner_subnets]

    @property
    def links(self) -> list[Subnet | tuple[PeerName, str]]:
        """Its `overlay_links` and its bridges. Containers reach each other directly if they share one."""
        return [*self.overlay_links, *((self.peer, name) for name in self.bridges)]

    def reaches(self, other: Cidr) -> bool:
        """Return whether it shares a network on the overlay with an interface."""
        return any(are_neighbours(own, other) for own in self.interfaces)

    @property
    def all_cidrs(self) -> list[Cidr]:
        """Its addresses on the overlay, and those that are known on Docker's own networks."""
        return [*self.interfaces, *(cidr for _, cidr in (other_addresses(self.record) if self.record else ()))]

    @property
    def exposed(self) -> list[Port]:
        """Its first exposed ports. An image can expose any text."""
        ports = []
        for text in self.record.exposed if self.record else ():
            with suppress(AmbiguousTarget):
                ports.append(parse_port(text))
        return ports

    def workload(self, tables: Tables) -> Workload | None:
        """Return it as policies see it. All its attachments have the same labels."""
        return next(filter(None, (tables.classes.workloads.get((self.peer, it)) for it in self.identities)), None)

    def is_called(self, text: str) -> bool:
        """Return whether a word is its own name or ID."""
        return text == self.name or text in self.identities

    def answers_to(self, text: str, domain: str) -> bool:
        """Return whether a word means it for any client."""
        name = f"{text.lower().rstrip('.')}.".removesuffix(domain) or domain
        names = (f"{self.service}.", *self.dns_names) if self.service else self.dns_names
        return self.is_called(text) or any(own.lower().startswith(name) for own in names)

    def has_name_on_network_of(self, other: KnownContainer) -> bool:
        """Return whether it is on a network of the other, or reserves its name on a named one while it is stopped.

        This suggests which container a name means. It does not decide whether packets pass.
        """
        suffixes = tuple(f".{network_label(network)}." for network in other.networks)
        return any(it in other.networks for it in self.networks) or any(it.endswith(suffixes) for it in self.dns_names)

    def shared_bridges(self, other: KnownContainer) -> list[str]:
        """Return the bridges on which it reaches the other by name. A sidecar has no name on any."""
        if self.peer != other.peer or other.owner:
            return []
        return [name for name in self.bridges if name in other.bridges]

    def is_on(self, network: str) -> bool:
        """Return whether it is on one of Docker's own networks. If it is on no other, it is assumed on `docker0`."""
        if self.is_unattached:
            return network in (self.bridges or (DEFAULT_BRIDGE,))
        return self.cidr_on(network) is not None

    def cidr_on(self, network: str) -> Cidr | None:
        """Return its address on one of Docker's own networks, if that is known; preferably the IPv4 one."""
        return dict(other_addresses(self.record)).get(network) if self.record else None

    def identity_on(self, network: str) -> Address | None:
        """Return the overlay address whose selectors it has on one of Docker's networks; None if none match there."""
        is_known = self.record is not None and network in self.record.bridges and self.cidr_on(network) is not None
        return self.overlay_address if is_known else None

    def network_with(self, address: Address) -> str:
        """Return the one of Docker's own networks on which it has an address; empty if there is none."""
        known = other_addresses(self.record) if self.record else ()
        return next((network for network, cidr in known if cidr.address == address), "")


class Neighbourhood:
    """The networks of some containers, with their bridges. A query takes no longer if there are more containers."""

    def __init__(self, containers: Iterable[KnownContainer]) -> None:
        self._links = {link for container in containers for link in container.links}

    def excludes(self, other: KnownContainer) -> bool:
        """Return whether another container reaches none of them. False while either side has no known address."""
        if not self._links or not other.interfaces:
            return False
        return self._links.isdisjoint(other.links)


def are_neighbours(one: Cidr, other: Cidr) -> bool:
    """Return whether subnet isolation lets two interfaces communicate: each address is in the other's subnet.

    The kernel does not know the names of their networks, so these do not count.
    """
    return one.address in other.subnet and other.address in one.subnet


def known_containers(context: Context) -> Sequence[KnownContainer]:
    """Return the containers of the hosts that were not removed, local ones first. O(containers and names)."""
    facts = context.facts
    containers: list[KnownContainer] = []
    by_holder: dict[tuple[PeerName, str], KnownContainer] = {}
    for peer, ident, record in all_containers(facts):
        containers.append(_described(peer, ident, record))
        by_holder.update(((peer, holder), containers[-1]) for holder in (ident, *record.holders))
    by_name = {(item.peer, item.name): item for item in containers}
    for peer, local in local_containers(facts):
        if (item := by_name.get((peer, local.name))) is None:
            containers.append(item := KnownContainer(peer, local.name, local.project, local.service))
        item.local, item.bridges = local, local.bridges
    for peer, key, attachment in facts.all(AttachmentRecord):
        holder, network = read_attachment_key(key)[0], attachment.network or DOCKER_NETWORK
        if (peer, holder) not in by_holder:
            containers.append(by_holder.setdefault((peer, holder), KnownContainer(peer, holder, identities=[holder])))
        by_holder[peer, holder].interfaces |= dict.fromkeys(cidrs_of(attachment), network)
        by_holder[peer, holder].holder = holder
    for peer, key, workload in facts.all(WorkloadRecord):
        if item := by_holder.get((peer, read_workload_key(key))):
            item.identities += (workload.name, title_of(workload))
            item.name = item.name if item.record else title_of(workload)
    for peer, _, name in facts.all(NameRecord):
        if item := by_holder.get((peer, name.container)):
            item.dns_names.append(name.name)
    _describe_hosts(context, [item for (_, holder), item in by_holder.items() if holder == EXPOSED[0]])
    _connect_sidecars(containers)
    _find_inner_subnets(containers)
    removed = context.removed_peers()
    return sorted((item for item in containers if item.peer not in removed), key=lambda item: item.peer != context.me)


def _described(peer: PeerName, ident: str, record: ContainerRecord) -> KnownContainer:
    container = KnownContainer(peer, record.name, record.project, record.service, record)
    container.identities += (ident, *record.holders)
    container.dns_names += record.reserved
    return container


def _describe_hosts(context: Context, hosts: Sequence[KnownContainer]) -> None:
    labels, networks = PeerLabels(context), HostNetworks(context.facts)
    for host in hosts:
        host.name = host_title(labels.of(host.peer))
        host.interfaces |= networks.of(host.peer)


def _find_inner_subnets(containers: Sequence[KnownContainer]) -> None:
    in_use = {cidr.subnet: (is_v4(cidr.address), cidr.prefix) for it in containers for cidr in it.interfaces}
    sizes = sorted(set(in_use.values()))
    for container in containers:
        for own in container.interfaces:
            prefixes = (prefix for is_ipv4, prefix in sizes if is_ipv4 == is_v4(own.address) and prefix > own.prefix)
            narrower = (Cidr(own.address, prefix).subnet for prefix in prefixes)
            container.inner_subnets += tuple(subnet for subnet in narrower if subnet in in_use)


def _connect_sidecars(containers: Sequence[KnownContainer]) -> None:
    """Give each sidecar the interfaces of the container whose network namespace it shares."""
    records = ((container, container.record) for container in containers if container.record)
    sidecars = [(container, record) for container, record in records if record.networks and not record.holders]
    if not sidecars:
        return
    # The first of several containers with an address is its owner.
    owners = {(it.peer, str(cidr)): it for it in reversed(containers) for cidr in it.interfaces}
    for sidecar, record in sidecars:
        sidecar.owner = owners.get((sidecar.peer, record.networks[0].rpartition(" ")[2]))
        sidecar.interfaces = sidecar.network_owner.interfaces
        sidecar.bridges = sidecar.network_owner.bridges
