"""Simulates containers on a Docker network, and the requests that the Docker plugin makes for them.

The IPAM driver allocates the address under a holder name. The network driver then attaches the endpoint without a
namespace path, and Docker moves the veth pair into the container, where it cannot be replaced. If a request fails or
the agent exits, the container does not start. A periodic sweep releases whatever Docker no longer uses. On a network
that spans hosts by name there is no IPAM driver, and the agent chooses the address when it attaches the endpoint.

The agent derives a container's names, labels and DNS relay from its descriptions. The plugin reports the first one, and
Docker's own arrive late (`sim.world.docker`), so that of the created container may follow that of the starting one.

The user in the expected state is the holder, and it exists for as long as Docker has the endpoint.

Source: `adapters/docker_plugin/`.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from core.containers.description import READY, STOPPED, Description, Endpoint, Hostname
from core.defaults import DOCKER_IDENT_PREFIX, DOCKER_NETWORK, ENDPOINT, IFNAME, RESERVED_IDENT_PREFIX
from core.effects import Answer, Ok
from core.events import Allocate, AttachRequested, CommandReceived, ContainerGone, Event, Free
from core.facts.keys import name_key, read_address_key, read_attachment_key
from core.facts.types import AddressRecord, AttachmentRecord
from core.kernel.ifnames_and_macs import mac_of_endpoint
from core.types import RequestId, address_of, is_v4
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.expected.state import User
from sim.faults.containers import has_room
from sim.faults.generator import GeneratorContext
from sim.faults.machines import CutPower, Start
from sim.faults.policies import LABELS
from sim.simulation import USERS_MAX, Simulation
from sim.world.docker import PluginContainer
from sim.world.host import Host
from sim.world.names import name_of, netns_of

BRIDGE, NEIGHBOUR, PRIVATE_NAME = "back", "vault", "db"
"""A network of Docker's own, the container that each host has only there, and its alias."""
NEIGHBOUR_ADDRESS = "172.18.0.2"
PROJECT = "stack"
PROJECTS, SERVICE = ("shop", "blog"), "cache"
"""Two further Compose projects, and the alias that all their containers have."""
JOB = "migrate"
SIGTERM = 15
DURABLE_US = 100_000
"""Interval between checks whether the names of a new container are on disk."""
GATEWAY_US = 30_000
"""The time after `Join` until Docker has connected a container to its gateway bridge."""
SWEEP_US = 10_000_000
"""Interval between sweeps. It is shorter than the plugin's grace period, so that runs converge sooner."""
CONTAINERS_MAX = 4
"""Per host. More would not add coverage."""
EXITED = 0.3
"""Probability that a change stops a container."""
RENAMED, SIGNALLED, ON_BRIDGE = 0.2, 0.1, 0.5
"""Probabilities that a change also renames or signals a container, and that a new one is also on `BRIDGE`."""
NETWORKS = ("shop_default", "blog121_default", "proxy")
"""The first two have the same hash, so they conflict if they are created apart."""
REPLICAS, ON_NETWORKS_MAX = (*[1] * 20, *[2] * 8, 17), 20
"""How many containers a host starts at once on a named network, and how many it runs on all of them."""
POSITIONS = (0, 0, 0, 0, 0, 1, 1, 2, 3, 17)
"""The preferred addresses. Some collide, and the last one is in a second slot."""
REBOOTED = 0.15
"""Probability that a restart is that of the whole machine."""
TAKEN_DOWN = 0.25
"""Probability that a change stops all containers of a named network."""


@dataclass(frozen=True, slots=True)
class StartPluginContainer(HostAction):
    """`docker run --net=weave`. It is skipped on a host without an IPv4 range."""

    container: str
    """Its ID, which is used only once per host. `RestartPluginContainer` starts it again."""
    is_on_bridge: bool = False
    """It is also on a network of Docker's own."""
    network: str = ""
    """The name of a network of the driver `weavenet`, on which it is instead of `weave`."""
    position: int = 0
    """Which of its host's addresses in that network it prefers, counted from 1; 0 for any."""
    label: str = ""
    """A label for policies, such as `app=a`."""
    project: str = ""
    """Its Compose project, in which it has the alias `cache`; empty for the default project, without that alias."""
    service: str = ""
    """Its Compose service. A container of `migrate` exits with 0, as a job."""
    tone = ActionCategory.USE
    phrases = ("a container starts on a Docker network", "{} containers start on a Docker network")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        known = simulation.plugin_containers.setdefault(host.index, {})
        if self.container in known or not _may_start(simulation, host):
            return False
        if not known:
            _sweep_later(simulation, host)
            endpoint = Endpoint(BRIDGE, cidr=f"{NEIGHBOUR_ADDRESS}/16", aliases=(PRIVATE_NAME,))
            simulation.docker.change_on_network(
                host, NEIGHBOUR, Description(NEIGHBOUR, NEIGHBOUR, READY, False, (endpoint,))
            )
        simulation.has_named_networks |= bool(self.network)
        created = _created(self)
        known[self.container] = PluginContainer(created, self.network, self.position)
        simulation.docker.change_on_network(host, self.container, created)
        _start(simulation, host, known[self.container])
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker run {self.container}"


@dataclass(frozen=True, slots=True)
class RestartPluginContainer(HostAction):
    """`docker restart`, or a restart policy after a crash or a reboot. Docker requests a new endpoint and address."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container restarts on a Docker network", "containers restart on a Docker network {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        container = simulation.plugin_containers.get(host.index, {}).get(self.container)
        if container is None or not container.is_kept or not _may_start(simulation, host):
            return False
        StopPluginContainer(self.host, self.container, is_kept=True).apply(simulation)
        if self.container in _containers(simulation, host):
            return False
        _report_exited(simulation, host)
        _start(simulation, host, container)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker restart {self.container}"


@dataclass(frozen=True, slots=True)
class StopPluginContainer(HostAction):
    """A container on a Docker network exits, and its veth pair disappears. An agent that is down misses that."""

    container: str
    is_kept: bool = False
    """It is not removed, so it can restart."""
    tone = ActionCategory.USE
    phrases = ("a container on a Docker network exits", "{} containers on a Docker network exit")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.container not in running(simulation, host):
            return False
        simulation.plugin_containers[host.index][self.container].is_kept = self.is_kept
        _delete_endpoint(simulation, host, _containers(simulation, host)[self.container])
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker stop {self.container}"


@dataclass(frozen=True, slots=True)
class RenamePluginContainer(HostAction):
    """`docker rename` of a running container on a Docker network. It keeps its first name as its hostname."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container is renamed", "containers are renamed {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if (description := running(simulation, host).get(self.container)) is None:
            return False
        name = f"{self.container}-{'b' if description.name.endswith('-a') else 'a'}"
        simulation.docker.change_on_network(host, self.container, replace(description, name=name))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker rename {self.container}"


@dataclass(frozen=True, slots=True)
class SignalPluginContainer(HostAction):
    """A running container on a Docker network gets its stop signal, and survives it."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container gets its stop signal", "containers get their stop signal {} times")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if self.container not in running(simulation, host):
            return False
        simulation.docker.signal(host, self.container)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"docker kill -s TERM {self.container}"


@dataclass(frozen=True, slots=True)
class _Start:
    """The requests that precede a container's start. Each follows the response to the previous one."""

    simulation: Simulation
    host: Host
    user: User
    container: PluginContainer

    def allocate(self, subnet: str) -> None:
        command = Allocate(self.user.name, subnet)
        self._send("take", lambda request: CommandReceived(request, command), self._create_endpoint, subnet)

    def join_network(self) -> None:
        def joined(cidr: str) -> None:
            self.user.addresses = (cidr.partition("/")[0],)
            self._join(cidr)

        self._send("join-network", self._attach, joined)

    def _create_endpoint(self, cidr: str) -> None:
        self._send("create-endpoint", lambda request: self._attach(request, cidr), self._join)

    def _attach(self, request: RequestId, *cidrs: str) -> AttachRequested:
        name, network, position = self.user.endpoint, self.user.network, self.container.position
        # Real IDs are random, but a scenario may use one name on several hosts.
        mac = mac_of_endpoint(f"{self.host.index}/{name}")
        return AttachRequested(request, name, IFNAME, "", cidrs, True, mac=mac, network=network, position=position)

    def _join(self, _response: str) -> None:
        ours, *others = self.container.created.endpoints
        ours = replace(ours, holder=self.user.endpoint, netns=netns_of(self.user.endpoint))
        starting = replace(self.container.created, state=READY, endpoints=(ours, *others), has_exited_cleanly=False)
        # The response arrives while the agent's effects are being executed.
        self.simulation.world.schedule(0, lambda: self._run(starting))

    def _run(self, starting: Description) -> None:
        simulation, host = self.simulation, self.host
        if self.user.name in simulation.expected.users[host.index]:
            self.container.is_kept, self.container.address = True, self.user.addresses[0]
            simulation.docker.join(host, starting)
            simulation.docker.change_on_network(host, starting.id, replace(starting, labels=(("route", starting.id),)))
            simulation.world.schedule(GATEWAY_US, self._connect_gateway)
            self._await_names()

    def _connect_gateway(self) -> None:
        if pair := self.host.kernel.add_secondary((self.user.endpoint, IFNAME)):
            self.simulation.world.notify(self.host, pair)

    def _await_names(self) -> None:
        """Promise the container's names once they are on disk. Before that, a crash loses them until Docker is read."""
        replica, user, name = self.host.replica, self.user, dns_name(self.user.container, self.user.network)
        if user.name not in self.simulation.expected.users[self.host.index]:
            return
        stream = replica.store.stream(replica.facts.me) if replica is not None else None
        keys = [name_key(user.endpoint, name, address_of(text)) for text in user.addresses]
        if stream is not None and all((fact := stream.get(key)) and fact.body for key in keys):
            user.names = (name,)
        else:
            self.simulation.world.schedule(DURABLE_US, self._await_names)

    def _send(
        self, kind: str, event_of: Callable[[RequestId], Event], then: Callable[[str], None], subnet: str = ""
    ) -> None:
        simulation, host, user, life = self.simulation, self.host, self.user, self.host.life

        def answered(answer: Answer | None) -> None:
            if user.name not in simulation.expected.users[host.index]:
                return
            if answer is not None and isinstance(answer.reply, Ok) and host.life == life:
                then(answer.reply.text)
            else:
                _delete_endpoint(simulation, host, user)

        if host.replica is None:
            answered(None)
            return
        request: RequestId = simulation.new_request(host, user.name, kind, subnet=subnet)
        simulation.on_reply[host.index, request] = answered
        simulation.world.apply(host, event_of(request))


def changes(context: GeneratorContext) -> Iterator[Action]:
    """Start a container, or stop one whether or not its agent is running."""
    host = context.entropy.choice(context.simulation.world.hosts)
    containers = list(_containers(context.simulation, host))
    if containers and (len(containers) >= CONTAINERS_MAX or context.entropy.random() < EXITED):
        yield StopPluginContainer(HostIndex(host.index), context.entropy.choice(containers))
    elif has_room(context, host):
        name = f"d{context.next('plugin container')}"
        is_on_bridge, project = context.entropy.random() < ON_BRIDGE, context.entropy.choice(PROJECTS)
        yield StartPluginContainer(HostIndex(host.index), name, is_on_bridge, project=project)
    for action, chance in ((RenamePluginContainer, RENAMED), (SignalPluginContainer, SIGNALLED)):
        if containers and context.entropy.random() < chance:
            yield action(HostIndex(host.index), context.entropy.choice(containers))


def network_changes(context: GeneratorContext) -> Iterator[Action]:
    """Start containers on a named network, at times more than a slot holds, or stop all of one network everywhere."""
    simulation, entropy, network = context.simulation, context.entropy, context.entropy.choice(NETWORKS)
    if entropy.random() < TAKEN_DOWN:
        for host in simulation.world.hosts:
            users = [user for user in simulation.expected.users[host.index].values() if user.network == network]
            yield from (StopPluginContainer(HostIndex(host.index), it.container) for it in users)
        return
    for host in entropy.sample(simulation.world.hosts, entropy.randint(1, len(simulation.world.hosts))):
        count = sum(bool(user.network) for user in simulation.expected.users[host.index].values())
        for _ in range(min(entropy.choice(REPLICAS), ON_NETWORKS_MAX - count)):
            name, position = f"n{context.next('network container')}", entropy.choice(POSITIONS)
            label, project = entropy.choice(LABELS), entropy.choice(PROJECTS)
            yield StartPluginContainer(HostIndex(host.index), name, False, network, position, label, project)


def restarts(context: GeneratorContext) -> Iterator[Action]:
    """Restart one container of a host, or reboot the host and restart all."""
    host = context.host()
    if host is None or not (kept := list(restart_all(context, host))):
        return
    if context.entropy.random() < REBOOTED:
        yield from (CutPower(HostIndex(host.index)), Start(HostIndex(host.index)), *kept)
    else:
        yield context.entropy.choice(kept)


def restart_all(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Restart the containers that have run on a host, as their restart policies do after a reboot."""
    containers = context.simulation.plugin_containers.get(host.index, {})
    yield from (RestartPluginContainer(HostIndex(host.index), ident) for ident, it in containers.items() if it.is_kept)


def running(simulation: Simulation, host: Host) -> dict[str, Description]:
    """Return the running containers of a host, by ID, as Docker describes them."""
    described = simulation.docker.on_networks(host)
    return {ident: described[ident] for ident in _containers(simulation, host) if described[ident].state == READY}


def dns_name(name: str, network: str) -> str:
    """Return a name as it is registered for a container on a named network, or with an empty one on `weave`."""
    return f"{name}.{network}." if network else name_of(name)


def dotted_alias(container: str) -> str:
    """Return a container's alias outside the weave domain."""
    return f"{container}.example"


def leftovers(simulation: Simulation, host: Host) -> tuple[list[str], list[str]]:
    """Return the endpoints and the holders that a running agent has, but Docker does not."""
    assert host.replica is not None
    facts, me, known = host.replica.facts, host.config.peer, _containers(simulation, host).values()
    endpoints = (read_attachment_key(key)[0] for key, _ in facts.of(me, AttachmentRecord))
    idents = (read_address_key(key)[0] for key, _ in facts.of(me, AddressRecord))
    holders = (name for name in idents if not name.startswith(RESERVED_IDENT_PREFIX))
    return (
        [name for name in endpoints if name.startswith(ENDPOINT) and all(name != it.endpoint for it in known)],
        [name for name in holders if name.startswith(DOCKER_IDENT_PREFIX) and all(name != it.name for it in known)],
    )


def _may_start(simulation: Simulation, host: Host) -> bool:
    has_ipv4 = host.config.universe is not None and is_v4(host.config.universe.parts[0].lo)
    return has_ipv4 and host.replica is not None and len(simulation.expected.users[host.index]) < USERS_MAX


def _start(simulation: Simulation, host: Host, container: PluginContainer) -> None:
    """Request an endpoint and an address, under names that no earlier start has used."""
    assert host.config.universe is not None, "see `_may_start`"
    ident = container.created.id
    name = f"{ident}-r{container.starts}" if container.starts else ident
    container.starts += 1
    user = User(DOCKER_IDENT_PREFIX + name, False, endpoint=ENDPOINT + name, container=ident, network=container.network)
    simulation.expected.users[host.index][user.name] = user
    host.netns.add(netns_of(user.endpoint))
    if container.network:
        _Start(simulation, host, user, container).join_network()
    else:
        _Start(simulation, host, user, container).allocate(str(host.config.universe.parts[0]))


def _created(start: StartPluginContainer) -> Description:
    container, network, label = start.container, start.network, start.label
    name = network or DOCKER_NETWORK
    aliases: tuple[str, ...] = (dotted_alias(container), SERVICE) if start.project else (dotted_alias(container),)
    if network and start.service and not network.startswith(f"{start.project}_"):
        # Compose passes the service as an alias, and only that makes it a name on another project's network.
        aliases += (start.service,)
    endpoints = [Endpoint(name, is_ours=True, aliases=aliases, has_relay=True, is_named=bool(network))]
    endpoints += [Endpoint(BRIDGE)] if start.is_on_bridge else []
    return Description(
        container,
        container,
        STOPPED,
        is_member=True,
        endpoints=tuple(endpoints),
        project=start.project or PROJECT,
        labels=(),
        hostname=Hostname(container),
        namespace="default",
        policy_labels=(label or f"container={container}",),
        stop_signal=SIGTERM,
        service=start.service,
        exit_code=0 if start.service else None,
    )


def _containers(simulation: Simulation, host: Host) -> dict[str, User]:
    return {user.container: user for user in simulation.expected.users[host.index].values() if user.endpoint}


def _delete_endpoint(simulation: Simulation, host: Host, user: User) -> None:
    simulation.expected.release_all(host.index, user.name)
    _release(simulation, host, [user.endpoint], [] if user.network else [user.name])
    _report_exited(simulation, host)


def _report_exited(simulation: Simulation, host: Host) -> None:
    """Stop or remove the containers that have no endpoint any more, also after a power cut or a reset."""
    alive = (NEIGHBOUR, *_containers(simulation, host))
    for description in [it for it in simulation.docker.on_networks(host).values() if it.id not in alive]:
        container = simulation.plugin_containers[host.index][description.id]
        if not container.is_kept:
            simulation.docker.change_on_network(host, description.id, None)
        elif description.state != STOPPED:
            container.stopped_us = simulation.world.now_us
            has_completed = description.service == JOB
            container.created = replace(container.created, name=description.name, has_exited_cleanly=has_completed)
            simulation.docker.change_on_network(host, description.id, container.created)


def _release(simulation: Simulation, host: Host, endpoints: list[str], holders: list[str]) -> None:
    for endpoint in endpoints:
        simulation.world.end_netns(host, endpoint)
        simulation.world.apply(host, ContainerGone(endpoint))
    for holder in holders:
        if not simulation.expected.is_busy(host.index, holder):
            simulation.command(host, holder, "give-back", Free(holder, ""))


def _sweep_later(simulation: Simulation, host: Host) -> None:
    def sweep() -> None:
        _report_exited(simulation, host)
        if host.replica is not None and not host.is_paused:
            _release(simulation, host, *leftovers(simulation, host))
        _sweep_later(simulation, host)

    simulation.world.schedule(SWEEP_US, sweep)
