"""Resolves names from the records that a host pushes to its DNS server, for `weave why` and the simulator."""

from collections.abc import Iterable, Mapping, Sequence

from core.config import Config
from core.dns.answer_types import Membership, NameAnswers
from core.dns.queriers import LocalContainers, Querier, RelayClient, Subnets, query_name
from core.dns.resolution import Resolution, resolve


class ServedNames:
    """What a DNS server with these records and relays responds. O(names) to create."""

    def __init__(self, config: Config, served: Mapping[str, NameAnswers], relays: Iterable[RelayClient]) -> None:
        self.domain_name = config.domain
        self._served = served
        self._groups = {
            host.address.to_bytes(16): host.group for answers in served.values() for host in answers.hosts if host.group
        }
        self._local = LocalContainers()
        self._local.allocation_range = Subnets(map(str, config.universe.parts) if config.universe else ())
        for client in relays:
            self._local.add(client.name, Querier(client))

    def resolve(self, name: str, querier: Querier) -> Resolution:
        """Resolve a name as a program passes it to its resolver."""
        return resolve(self, query_name(name), querier, self._local)

    def membership(self, key: str) -> Membership:
        return self._served[key].membership if key in self._served else Membership()

    def group_of(self, addresses: Sequence[bytes]) -> str:
        return next((self._groups[address] for address in addresses if address in self._groups), "")
