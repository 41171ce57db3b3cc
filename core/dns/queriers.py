"""Describes the containers that send DNS queries, as far as `core.dns.resolution` depends on them."""

import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from core.containers.names import network_label
from core.dns.answer_types import LOCAL, NETWORK_KEY_PREFIX, Member
from core.ordered_set import OrderedSet
from core.types import address_of
lazy from core.containers.description import RelaySettings

_ESCAPES = {ord(char): f"\\{ord(char):03}" for char in (".", NETWORK_KEY_PREFIX)}
"""Within a label, these would change which key of the zone a name means. Source: RFC 1035 §5.1."""


@dataclass(frozen=True, slots=True)
class RelayClient:
    """What the responses depend on, of the container that sends the queries."""

    cidrs: tuple[str, ...] = ()
    """Its addresses on the overlay network; none if they are the source addresses of its queries."""
    name: str = ""
    """Its container name, in lower case. Only set on the plugin's networks, as are all following fields."""
    project: str = ""
    """Its Compose project."""
    private_names: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The names on its other Docker networks and of its links, in lower case, with their current addresses."""
    networks: tuple[str, ...] = ()
    """The names of its networks that span hosts by name."""
    is_only_on_named: bool = False
    """It is on no other of the plugin's networks, and so resolves none of their short names."""

    @classmethod
    def of(cls, settings: RelaySettings) -> RelayClient:
        """Return the client of a relay on the plugin's networks."""
        private = dict(settings.private_names)
        return cls(
            settings.cidrs, settings.name, settings.project, private, settings.networks, settings.is_only_on_named
        )


class Subnets:
    """A list of subnets, which is searched for addresses in 16 bytes."""

    def __init__(self, cidrs: Iterable[str] = ()) -> None:
        networks = (ipaddress.ip_network(cidr, strict=False) for cidr in cidrs)
        self._bounds = [(packed_address(str(network[0])), packed_address(str(network[-1]))) for network in networks]

    def __contains__(self, address: bytes) -> bool:
        return any(first <= address <= last for first, last in self._bounds)


class Querier:
    """A client, in the form in which queries are matched against it."""

    def __init__(self, client: RelayClient) -> None:
        self.addresses = tuple(packed_address(cidr.partition("/")[0]) for cidr in client.cidrs)
        self.subnets = Subnets(client.cidrs)
        self.name = query_name(client.name) if client.name else ""
        """Empty unless it is on a network of the plugin."""
        self.project = client.project
        self.networks = [(query_name(name), query_name(network_label(name))) for name in client.networks]
        """The name and the label of each of its named networks."""
        self.is_only_on_named = client.is_only_on_named
        self.private_names = {
            query_name(name): [Member(packed_address(address), 0, LOCAL) for address in addresses]
            for name, addresses in client.private_names.items()
        }


class LocalContainers:
    """This host's containers on the plugin's networks, which Docker's embedded server knows too."""

    def __init__(self) -> None:
        self.allocation_range = Subnets()
        self._by_name: dict[str, dict[str, Querier]] = {}
        """By container name and by the names of reverse lookups; then by the key of the relay."""

    def add(self, key: str, container: Querier) -> None:
        """Add a container under the key of its relay."""
        for name in _own_names(container):
            self._by_name.setdefault(name, {})[key] = container

    def remove(self, key: str, container: Querier) -> None:
        """Remove a container that was added."""
        for name in _own_names(container):
            del self._by_name[name][key]
            if not self._by_name[name]:
                del self._by_name[name]

    def addresses(self, name: str, querier: Querier) -> list[bytes]:
        """Return the addresses that the container with a name has on the networks of a client."""
        if name not in self._by_name:
            return []
        containers = self._by_name[name].values()
        return [address for container in containers for address in container.addresses if address in querier.subnets]


def packed_address(text: str) -> bytes:
    """Return an IP address in 16 bytes."""
    return address_of(text.partition("%")[0]).to_bytes(16)


def query_name(text: str) -> str:
    """Return a name in the form that the rules take."""
    return joined_labels(text.lower().rstrip(".").split("."))


def joined_labels(labels: Sequence[str]) -> str:
    """Do the same for labels in lower case, which may contain any character."""
    name = ".".join(labels) + "."
    if name.count(".") == len(labels) and NETWORK_KEY_PREFIX not in name:
        return name
    return "".join(f"{label.translate(_ESCAPES)}." for label in labels)


def _own_names(container: Querier) -> OrderedSet[str]:
    addresses = (address.ipv4_mapped or address for address in map(ipaddress.IPv6Address, container.addresses))
    return OrderedSet((container.name, *(f"{it.reverse_pointer}." for it in addresses)) if container.name else ())
