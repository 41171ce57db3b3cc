"""Simulates containers on a Docker network, and the requests that the Docker plugin makes for them.

The IPAM driver allocates the address under a holder name. The network driver then attaches the endpoint without a
namespace path, and Docker moves the veth pair into the container, where it cannot be replaced. If a request fails or
the agent exits, the container does not start. A periodic sweep releases whatever Docker no longer uses.

The user in the expected state is the holder, and it exists for as long as Docker has the endpoint.

Source: `adapters/docker_plugin/`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from core.defaults import DOCKER_IDENT_PREFIX, IFNAME
from core.effects import Answer, Ok
from core.events import Allocate, AttachRequested, CommandReceived, ContainerGone, Free, SetNames
from core.facts.keys import read_address_key, read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord
from core.types import RequestId, is_v4
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.state import User
from sim.faults.containers import has_room
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import name_of, netns_of

ENDPOINT = "endpoint-"
SWEEP_US = 10_000_000
"""Interval between sweeps. It is shorter than the plugin's grace period, so that runs converge sooner."""
CONTAINERS_MAX = 4
"""Per host. More would not add coverage."""
STOPPED = 0.3
"""Probability that a change stops a container."""


@dataclass(frozen=True, slots=True)
class StartPluginContainer(HostAction):
    """`docker run --net=weave`. It is skipped on a host without an IPv4 range."""

    container: str
    """Each name is used only once per host, like an endpoint's ID."""
    tone = ActionCategory.USE
    phrases = ("a container starts on a Docker network", "{} containers start on a Docker network")

    def apply(self, simulation: Simulation) -> bool:
        host, holder = simulation.world.hosts[self.host], DOCKER_IDENT_PREFIX + self.container
        subnets = [part for part in host.config.universe.parts if is_v4(part.lo)] if host.config.universe else []
        used = simulation.plugin_containers.get(host.index, ())
        if not subnets or self.container in used or not simulation.new_user(host, holder, is_attached=False):
            return False
        simulation.plugin_containers[host.index] = (*used, self.container)
        if not used:
            _sweep_later(simulation, host)
        user = simulation.expected.users[host.index][holder]
        user.endpoint = ENDPOINT + self.container
        host.netns.add(netns_of(user.endpoint))
        _Start(simulation, host, user, (name_of(self.container),)).allocate(str(subnets[0]))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker run {self.container}"


@dataclass(frozen=True, slots=True)
class StopPluginContainer(HostAction):
    """A container on a Docker network exits, and its veth pair disappears. An agent that is down misses that."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container on a Docker network exits", "{} containers on a Docker network exit")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        user = simulation.expected.users[host.index].get(DOCKER_IDENT_PREFIX + self.container)
        if user is None or not user.names:
            return False
        _delete_endpoint(simulation, host, user)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker stop {self.container}"


@dataclass(frozen=True, slots=True)
class _Start:
    """The requests that precede a container's start. Each follows the response to the previous one."""

    simulation: Simulation
    host: Host
    user: User
    names: tuple[str, ...]

    def allocate(self, subnet: str) -> None:
        request = self._request("take", self._create_endpoint)
        self.simulation.world.apply(self.host, CommandReceived(request, Allocate(self.user.name, subnet)))

    def _create_endpoint(self, cidr: str) -> None:
        request = self._request("create-endpoint", self._join)
        self.simulation.world.apply(self.host, AttachRequested(request, self.user.endpoint, IFNAME, "", (cidr,), True))

    def _join(self, _response: str) -> None:
        request = self._request("set-names", self._run)
        self.simulation.world.apply(self.host, CommandReceived(request, SetNames(self.user.endpoint, self.names)))

    def _run(self, _response: str) -> None:
        self.user.names = self.names

    def _request(self, kind: str, then: Callable[[str], None]) -> RequestId:
        simulation, host, user, life = self.simulation, self.host, self.user, self.host.life

        def answered(answer: Answer | None) -> None:
            if user.name not in simulation.expected.users[host.index]:
                return
            if answer is not None and isinstance(answer.reply, Ok) and host.life == life:
                then(answer.reply.text)
            else:
                _delete_endpoint(simulation, host, user)

        request: RequestId = simulation.new_request(host, user.name, kind)
        simulation.on_reply[host.index, request] = answered
        return request


def changes(context: GeneratorContext) -> Iterator[Action]:
    """Start a container, or stop one whether or not its agent is running."""
    host = context.entropy.choice(context.simulation.world.hosts)
    containers = _containers(context.simulation, host)
    if containers and (len(containers) >= CONTAINERS_MAX or context.entropy.random() < STOPPED):
        yield StopPluginContainer(HostIndex(host.index), context.entropy.choice(containers))
    elif has_room(context, host):
        yield StartPluginContainer(HostIndex(host.index), f"d{context.next('plugin container')}")


def stop_all(simulation: Simulation) -> None:
    """Stop all running containers."""
    for host in simulation.world.hosts:
        for container in _containers(simulation, host):
            StopPluginContainer(HostIndex(host.index), container).apply(simulation)


def leftovers(simulation: Simulation, host: Host) -> tuple[list[str], list[str]]:
    """Return the endpoints and the holders that a running agent has, but Docker does not."""
    assert host.replica is not None
    facts, me, known = host.replica.facts, host.config.peer, _containers(simulation, host)
    endpoints = (read_attachment_key(key)[0] for key, _ in facts.of(me, AttachmentRecord))
    holders = (read_address_key(key)[0] for key, _ in facts.of(me, AddressRecord))
    return (
        [name for name in endpoints if name.startswith(ENDPOINT) and name.removeprefix(ENDPOINT) not in known],
        [
            name
            for name in holders
            if name.startswith(DOCKER_IDENT_PREFIX) and name.removeprefix(DOCKER_IDENT_PREFIX) not in known
        ],
    )


def _containers(simulation: Simulation, host: Host) -> list[str]:
    users = simulation.expected.users[host.index].values()
    return [user.endpoint.removeprefix(ENDPOINT) for user in users if user.endpoint]


def _delete_endpoint(simulation: Simulation, host: Host, user: User) -> None:
    simulation.expected.release_all(host.index, user.name)
    simulation.world.end_netns(host, user.endpoint)
    _release(simulation, host, [user.endpoint], [user.name])


def _release(simulation: Simulation, host: Host, endpoints: list[str], holders: list[str]) -> None:
    for endpoint in endpoints:
        simulation.world.apply(host, ContainerGone(endpoint))
    for holder in holders:
        if not simulation.expected.is_busy(host.index, holder):
            simulation.command(host, holder, "give-back", Free(holder, ""))


def _sweep_later(simulation: Simulation, host: Host) -> None:
    def sweep() -> None:
        if host.replica is not None and not host.is_paused:
            _release(simulation, host, *leftovers(simulation, host))
        _sweep_later(simulation, host)

    simulation.world.schedule(SWEEP_US, sweep)
