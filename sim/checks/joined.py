"""Checks the part of invariant I26 that concerns the addresses of hosts in named networks.

- After every kernel operation, each such address has the rules that keep containers from the host and its LAN.
- After faults end, a host has an address in exactly the networks on which it is exposed, serves a port or runs a
  target, unless it reports why not. The address is in that network's subnet, and no container has it.
- Services on those networks then forward to their own targets, and to nothing else.

`networks` calls this module, and checks how the addresses are allocated.
"""

from collections.abc import Iterator

from core.facts.types import JoinedRecord
from core.kernel.nat_objects import NatRules
from core.kernel.plan import EXPOSED
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.services.status import ServiceStatus
from core.types import Cidr, Subnet, address_of, address_text, cidr_of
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

    def addresses_in(self, network: str, host: Host) -> list[Cidr]:
        """Return the addresses that a host's kernel has in a named network."""
        return [cidr for cidr, name in self._in_kernel(host) if name == network]

    def _membership_problems(self, host: Host, replica: Replica, services: dict[str, ServiceStatus]) -> Iterator[str]:
        """A host has one address in each network that needs it, or reports why not, and has none in the others."""
        records = {record.network: record for _, record in replica.facts.of(host.config.peer, JoinedRecord)}
        needed = OrderedSet(self._needed_networks(host, services))
        held = [network for _, network in self._in_kernel(host)]
        for network in needed:
            has_reason = network in records and records[network].problem
            if network not in held and not has_reason:
                yield f"I26: {host.name} has no address in {network}, and reports no reason"
        for network in (*held, *records):
            is_wanted = network in needed or self._may_be_exposed(host, records.get(network))
            if held.count(network) > 1 or not is_wanted:
                yield f"I26: {host.name} keeps an address or a record in {network} that nothing needs"

    def _needed_networks(self, host: Host, services: dict[str, ServiceStatus]) -> Iterator[str]:
        """Yield the networks on which a host is exposed, serves a port or runs a target.

        The services are those that it lists, because one whose response was lost needs an address too. I29 and
        `_port_problems` compare that list with the users' commands.
        """
        for (index, network), is_exposed in self._simulation.expected.services.exposures.items():
            if index == host.index and is_exposed:
                yield network
        for service in services.values():
            names = [target.partition(":")[0] for target in service.targets]
            runs_target = any(user.container in names for user in self._containers(service.network, host))
            listens = not service.hosts or host.config.peer in service.hosts
            if runs_target or listens:
                yield service.network

    def _may_be_exposed(self, host: Host, record: JoinedRecord | None) -> bool:
        """Return whether a host records an exposure that no acknowledged `weave hide` has ended."""
        if record is None or not record.is_exposed:
            return False
        return self._simulation.expected.services.exposures.get((host.index, record.network)) is not False

    def _address_problems(self, host: Host) -> Iterator[str]:
        """A host's address is in the subnet of its network, and no container has it."""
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
        """An acknowledged service forwards to exactly its targets, on exactly the hosts that it names."""
        if (service is None) != promised.is_gone:
            yield f"I13: {host.name} {'still has' if service else 'does not know'} service s{number}"
        port = self._simulation.expected.services.port_of(number)
        listeners = (listener for listener in host.kernel.listeners() if listener.port == port)
        actual = [(listener.address, target) for listener in listeners for target, _ in listener.targets]
        expected = sorted(self._forwarding(host, promised)) if promised.listens_on(host.config.peer) else []
        if sorted(actual) != expected:
            yield f"I13: service s{number} of {promised.network} on {host.name} forwards {actual}, not {expected}"

    def _forwarding(self, host: Host, promised: Promised) -> Iterator[tuple[str, str]]:
        """Yield the addresses on which a host must listen for a service, each with a target. Empty stands for all."""
        for own in self.addresses_in(promised.network, host):
            if not promised.container:
                yield address_text(own.address), EXTERNAL_SERVER
            for other in self._simulation.world.hosts:
                yield from (("", address) for address in self._targets_on(other, promised, own.subnet))

    def _targets_on(self, host: Host, promised: Promised, subnet: Subnet) -> Iterator[str]:
        """Yield a host's targets of an export in one subnet. It can check them only if it has an address there."""
        if all(cidr.subnet != subnet for cidr in self.addresses_in(promised.network, host)):
            return
        for user in self._containers(promised.network, host):
            if user.container == promised.container and address_of(user.addresses[0]) in subnet:
                yield user.addresses[0]

    def _containers(self, network: str, host: Host) -> list[User]:
        users = self._simulation.expected.users[host.index].values()
        return [user for user in users if user.network == network and user.addresses]

    def _in_kernel(self, host: Host) -> list[tuple[Cidr, str]]:
        """Return the addresses that a host has in named networks now, with these networks."""
        cidrs = (cidr_of(item.cidr) for item in host.kernel.exposed())
        return [(cidr, self.networks[host.index, cidr]) for cidr in cidrs if (host.index, cidr) in self.networks]
