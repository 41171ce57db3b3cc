"""A simulation harness that checks after every kernel change that containers on neighbouring hosts can communicate."""

from core.kernel.objects import Op, OpResult
from core.replica import Replica
from sim.actions import Attach, HostIndex
from sim.scenario import HostSpec
from sim.world.host import Host
from tests.unit.sim.watched import SimulatedNetwork


class LosslessNetwork(SimulatedNetwork):
    """A simulated network that fails the test as soon as a frame would be lost."""

    def __init__(self, hosts: tuple[HostSpec, ...], **fields: object) -> None:
        super().__init__(hosts, **fields)
        self.perform(*(Attach(HostIndex(index), f"c{index}") for index in range(len(hosts))))
        self.wait(20_000)
        by_name = {host.config.peer: host for host in self.world.hosts}
        neighbours = [[by_name[peer] for peer in self.replica(at).mesh.sessions.links] for at in range(len(hosts))]
        assert all(neighbours)
        checks_operated = self.run.checks.operated

        def operated(host: Host, op: Op, result: OpResult) -> None:
            checks_operated(host, op, result)
            for other in neighbours[host.index]:
                assert self.reaches(host, other), f"{host.name} does not reach {other.name} after {op}"
                assert self.reaches(other, host), f"{host.name} is not reached by {other.name} after {op}"

        self.run.checks.operated = operated  # type: ignore[method-assign]

    def reaches(self, source: Host, target: Host) -> bool:
        traffic = self.world.traffic
        (near,), (far,) = traffic.plugs(source), traffic.plugs(target)
        return (target.index, far.endpoint) in traffic.send(source, near, far.mac).copies

    def replica(self, host: int) -> Replica:
        replica = self.world.hosts[host].replica
        assert isinstance(replica, Replica)
        return replica

    def connections(self) -> set[str]:
        """Return the distinct states of all connections, such as `established encrypted fastdp`."""
        lines = (line for host in self.world.hosts for line in self.replica(host.index).mesh.describe().connections)
        return {" ".join((line.state, *line.info.split()[:2])) for line in lines if line.peer}
