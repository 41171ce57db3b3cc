"""A simulated network whose tests start containers on Docker networks."""

import itertools

from core.defaults import ENDPOINT
from core.ipam.slots import HOLDER
from core.types import Subnet, address_of
from core.views.status import Status
from sim.actions import HostIndex
from sim.faults.docker_plugin import NETWORKS, RestartPluginContainer, StartPluginContainer, StopPluginContainer
from tests.unit.sim.watched import THREE, A, B, C, SimulatedNetwork

SHOP, COLLIDING, PROXY = NETWORKS


class Network(SimulatedNetwork):
    """Three hosts, of which c owns the end of the range."""

    def __init__(self, universe: str = "10.32.0.0/12", hosts: tuple = THREE, **fields: object) -> None:
        super().__init__(hosts, universe=universe, kernels=True, **fields)
        self._numbers = itertools.count()
        self.wait(5_000)

    def start(self, host: HostIndex, network: str, count: int = 1) -> None:
        for _ in range(count):
            assert self.perform(StartPluginContainer(host, f"n{next(self._numbers)}", network=network)) == [True]
        self.wait(6_000)

    def restart(self, host: HostIndex, *containers: str) -> None:
        assert all(self.perform(*(RestartPluginContainer(host, container) for container in containers)))
        self.wait(20_000)

    def slots(self, host: HostIndex) -> list[int]:
        return [slot.address for slot in self.world.hosts[host].replica.allocator.held(HOLDER)]

    def status(self, host: HostIndex) -> Status:
        replica = self.world.hosts[host].replica
        return replica.describe(replica._context.at)

    def take_down(self, network: str, hosts: tuple[HostIndex, ...] = (A, B, C)) -> None:
        for host in hosts:
            users = [user for user in self.simulation.expected.users[host].values() if user.network == network]
            self.perform(*(StopPluginContainer(host, user.endpoint.removeprefix(ENDPOINT)) for user in users))
        self.wait(5_000)

    def lease_slots(self) -> None:
        for host in (A, B, C):
            self.start(host, "earlier")
        self.take_down("earlier")

    def addresses(self, network: str) -> list[int]:
        users = (user for users in self.simulation.expected.users for user in users.values())
        return [address_of(text) for user in users if user.network == network for text in user.addresses]

    def subnets(self, network: str) -> set[Subnet]:
        return {Subnet(address >> 10 << 10, 22) for address in self.addresses(network)}

    def kinds(self, host: HostIndex) -> list[str]:
        return [problem.kind for problem in self.problems(host)]

    def problems(self, host: HostIndex) -> list:
        return list(self.world.hosts[host].replica.networks.problems())

    def refusal(self, host: HostIndex) -> str:
        return next(reply for reply in self.simulation.expected.replies[host] if reply.startswith("no join-network"))
