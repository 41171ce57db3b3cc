"""Checks the part of invariant I26 that concerns the addresses of hosts in named networks.

- After every kernel operation, each such address has the rules that keep containers from the host and its LAN.
- After faults end, a host has an address in exactly the networks on which it is exposed, serves a port or runs a
  target, unless it reports why not. The address is in that network's subnet, and no container has it.
- Services on those networks then forward to their own targets, and to nothing else.

`networks` calls this module, and checks how the addresses are allocated.
"""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.types import JoinedRecord
from core.kernel.nat_objects import NatRules, Services
from core.kernel.plan import EXPOSED
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.services.status import ServiceStatus
from core.types import Cidr, address_of, address_text, cidr_of
from sim.expected.services import Promised, name_of
from sim.expected.state import User, Violation
from sim.simulation import Simulation
from sim.world.endpoint_checks import EXTERNAL_SERVER
from sim.world.host import Host


class JoinedChecks:
    """All addresses that hosts have had in named networks."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self.networks: dict[tuple[int, Cidr], str] = {}
        """By host and address, the network for which it was last allocated."""

    def operated(self, host: Host) -> None:
        """Check that a host's addresses in named networks are guarded. Raises: Violation."""
        if not self.networks or EXPOSED in host.kernel.meddled or "amnesia" in self._simulation.scenario.allow:
            return
        for cidr, network in self._in_kernel(host):
            tables = (item for item in host.kernel.observe() if isinstance(item, NatRules))
            if not any(str(cidr.subnet) in table.guarded for table in tables):
                raise Violation(f"I26: the containers of {network} reach all of {host.name} through {cidr}")

    def unfinished(self, replicas: list[tuple[Host, Replica]]) -> Iterator[str]:
        """Yield a problem for each address or port that differs from what the operators have requested."""
        if not self._simulation.has_named_networks:
            return
        members = [host for host, _ in replicas]
        # A host that stays down may hold a slot, a subnet, or the only copy of a service.
        is_complete = len(members) == len(self._simulation.world.hosts) and not self._simulation.former_names
        if not is_complete or "two-rings" in self._simulation.scenario.allow:
            return
        for host, replica in replicas:
            services = {item.name: item for item in replica.services.describe() if item.network}
            yield from self._membership_problems(host, replica, services)
            yield from self._address_problems(host)
            for number, promised in self._simulation.expected.services.sure():
                if promised.network:
                    yield from self._port_problems(host, number, promised, services.get(name_of(number)))

    def _membership_problems(self, host: Host, replica: Replica, services: dict[str, ServiceStatus]) -> Iterator[str]:
        exposures = self._simulation.expected.services.exposures
        records = [record for _, record in replica.facts.of(host.config.peer, JoinedRecord)]
        needed = OrderedSet(network for (index, network), is_so in exposures.items() if index == host.index and is_so)
        for service in services.values():
            names = [target.partition(":")[0] for target in service.targets]
            has_target = any(user.container in names for user in self._containers(service.network, host))
            if has_target or not service.hosts or host.config.peer in service.hosts:
                needed.add(service.network)
        held = [network for _, network in self._in_kernel(host)]
        for network in needed:
            if network not in held and not any(record.network == network and record.problem for record in records):
                yield f"I26: {host.name} has no address in {network}, and reports no reason"
        for network in (*held, *(record.network for record in records)):
            is_exposed = any(record.network == network and record.is_exposed for record in records)
            may_be_exposed = is_exposed and exposures.get((host.index, network)) is not False
            if held.count(network) > 1 or not (network in needed or may_be_exposed):
                yield f"I26: {host.name} keeps an address or a record in {network} that nothing needs"

    def _address_problems(self, host: Host) -> Iterator[str]:
        users = (user for users in self._simulation.expected.users for user in users.values() if user.network)
        containers = [(user.network, address_of(text)) for user in users for text in user.addresses]
        for cidr, network in self._in_kernel(host):
            own = [address for name, address in containers if name == network]
            if cidr.address in own:
                yield f"I26: both {host.name} and a container of {network} have {cidr}"
            if own and not any(address in cidr.subnet for address in own):
                yield f"I26: {host.name} has {cidr} for {network}, whose containers are in another subnet"
            if not own and any(address in cidr.subnet for _, address in containers):
                yield f"I26: {host.name} has {cidr} for {network}, but that subnet is another network's"

    def _port_problems(
        self, host: Host, number: int, promised: Promised, service: ServiceStatus | None
    ) -> Iterator[str]:
        if (service is None) != promised.is_gone:
            yield f"I13: {host.name} {'still has' if service else 'does not know'} service s{number}"
        port = self._simulation.expected.services.port_of(number)
        listeners = (item for table in host.kernel.observe() if isinstance(table, Services) for item in table.listeners)
        actual = [(item.address, target) for item in listeners if item.port == port for target, _ in item.targets]
        is_served = service is not None and (not service.hosts or host.config.peer in service.hosts)
        expected = sorted(self._forwarding(host, promised)) if is_served else []
        if sorted(actual) != expected:
            yield f"I13: service s{number} of {promised.network} on {host.name} forwards {actual}, not {expected}"

    def _forwarding(self, host: Host, promised: Promised) -> Iterator[tuple[str, str]]:
        """Yield the addresses on which a host must listen for a service, each with a target. Empty stands for all."""
        for own in (cidr for cidr, network in self._in_kernel(host) if network == promised.network):
            if not promised.container:
                yield address_text(own.address), EXTERNAL_SERVER
            for other in self._simulation.world.hosts:
                # Only a host with an address in the subnet can check a container.
                if any((cidr.subnet, name) == (own.subnet, promised.network) for cidr, name in self._in_kernel(other)):
                    users = self._containers(promised.network, other)
                    addresses = (user.addresses[0] for user in users if user.container == promised.container)
                    yield from (("", address) for address in addresses if address_of(address) in own.subnet)

    def _containers(self, network: str, host: Host) -> list[User]:
        users = self._simulation.expected.users[host.index].values()
        return [user for user in users if user.network == network and user.addresses]

    def _in_kernel(self, host: Host) -> list[tuple[Cidr, str]]:
        """Return the addresses that a host has in named networks now, with these networks."""
        cidrs = (cidr_of(item.cidr) for item in host.kernel.exposed())
        return [(cidr, self.networks[host.index, cidr]) for cidr in cidrs if (host.index, cidr) in self.networks]
