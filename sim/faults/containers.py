"""The simulated container workload: containers attach, detach and exit, addresses move, and DNS names change."""

from collections.abc import Iterator
from dataclasses import dataclass

from core.dns.registry import port_of
from core.events import AttachRequested, ContainerGone, DetachRequested, NameAdd, NameRemove, SetWorkload
from core.kernel.objects import ContainerAddress
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host, is_managed
from sim.world.names import TOGETHER, name_of, netns_of

PORT, TEXT = "_http._tcp=80", "v=1"
"""The SRV and TXT data of added names."""

CONTAINERS_MAX = 40
"""Per host. More would not add coverage."""
RESTARTED = 0.4
"""Probability that an exited container restarts."""
RESTART_MS = (100, 40_000)
"""Delay before the restart, which may be shorter or longer than the grace period of its addresses."""
ADDED_MAX = 20
"""Maximum number of manually added names per host. More would not add coverage."""
EXTRA_RECORD_PROBABILITY = 0.3
"""Probability that an added name has an SRV record, and likewise a TXT record."""
MOBILE = ("10.2.1.1/24", "10.2.1.2/24", "fd00:2:1::1/64")


@dataclass(frozen=True, slots=True)
class Attach(HostAction):
    """A container starts and is attached."""

    container: str
    address: str = ""
    """A CIDR outside the allocation range, or `net:CIDR` to allocate in a subnet; empty for the default subnets."""
    label: str = ""
    """If set, the container is a pod with this label."""
    tone = ActionCategory.USE
    phrases = ("a container is attached", "{} containers are attached")

    @property
    def is_manual(self) -> bool:
        """Whether it names an address, instead of having one allocated."""
        return bool(self.address) and not self.address.startswith("net:")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        is_in_range = self.is_manual and is_managed(host, self.address.partition("/")[0])
        if is_in_range or not simulation.new_user(host, name, is_attached=True):
            return False
        host.netns.add(netns_of(name))
        addresses = (self.address,) if self.address else ()
        workload = None
        if self.label:
            workload = pod(name, self.label)
            simulation.expected.pods.record_request(host.index, name)
        names = name_of(name), TOGETHER
        kind = "attach-given" if self.is_manual else "attach"
        subnet = self.address.removeprefix("net:").removesuffix("default")
        request = simulation.new_request(host, name, kind, label=self.label, subnet=subnet)
        request_event = AttachRequested(
            request, name, "ethwe", netns_of(name), addresses, True, names, workload=workload
        )
        simulation.world.apply(host, request_event)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return " ".join(("attach", *filter(None, (self.container, self.address, self.label))))


@dataclass(frozen=True, slots=True)
class Detach(HostAction):
    """A container is detached."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container is detached", "{} containers are detached")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        if not simulation.is_idle(host, name, is_attached=True):
            return False
        request = simulation.new_request(host, name, "detach")
        simulation.expected.release_all(host.index, name)
        simulation.world.apply(host, DetachRequested(request, name, "ethwe", ()))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"detach {self.container}"


@dataclass(frozen=True, slots=True)
class Move(HostAction):
    """An address moves to an already attached container. Its current holder detaches it at the same time."""

    container: str
    address: str
    """A CIDR outside the allocation range."""
    tone = ActionCategory.USE
    phrases = ("an address moves", "addresses move {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        ip = self.address.partition("/")[0]
        if is_managed(host, ip) or not host.config.datapath or not simulation.is_idle(host, name, is_attached=True):
            return False
        holders = [(other, item) for other in simulation.world.hosts for item in other.kernel.using(ip)]
        for other, item in holders:
            # Skip the move if the current holder cannot be detached.
            if not isinstance(item, ContainerAddress) or not simulation.is_idle(
                other, item.container, is_attached=True
            ):
                return False
            if (other, item.container) == (host, name):
                return False
        simulation.moving.add(ip)
        for other, item in holders:
            assert isinstance(item, ContainerAddress), "checked above"
            request = simulation.new_request(other, item.container, "move-out")
            simulation.world.apply(other, DetachRequested(request, item.container, item.ifname, (self.address,)))
        request = simulation.new_request(host, name, "move-in", subnet=self.address)
        simulation.world.apply(host, AttachRequested(request, name, "ethwe", netns_of(name), (self.address,), True))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"move {self.address} to {self.container}"


@dataclass(frozen=True, slots=True)
class ExitContainer(HostAction):
    """A container exits, and its network namespace is destroyed."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container exits", "{} containers exit")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        # A container may exit before it is attached, or while the agent is down. The next agent then finds that its
        # namespace is gone.
        user = simulation.expected.users[host.index].get(name)
        is_coming = any(
            request.user == name and request.kind.startswith("attach")
            for request in simulation.expected.pending[host.index].values()
        )
        if (
            user is None
            or not user.is_attached
            or not (is_coming or simulation.is_settled(host, name, is_attached=True))
        ):
            return False
        simulation.expected.release_all(host.index, name)
        simulation.world.end_netns(host, name)
        simulation.world.apply(host, ContainerGone(name))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.container} exits"


@dataclass(frozen=True, slots=True)
class AddName(HostAction):
    """`weave dns-add` adds a name to an attached container, optionally with SRV and TXT records."""

    container: str
    name: str
    """Each name is added only once."""
    has_port: bool = False
    """Whether to add an SRV record."""
    has_text: bool = False
    """Whether to add a TXT record."""
    tone = ActionCategory.USE
    phrases = ("a name is added", "{} names are added")

    def apply(self, simulation: Simulation) -> bool:
        host, key = simulation.world.hosts[self.host], name_of(self.name).lower()
        if not simulation.is_idle(host, self.container, is_attached=True):
            return False
        addresses = simulation.expected.users[host.index][self.container].addresses
        ports, texts = (PORT,) if self.has_port else (), (TEXT,) if self.has_text else ()
        answers = [(key, address) for address in addresses]
        answers += [(f"{port_of(port).service}.{key}", f"{name_of(self.name)}:{port_of(port).port}") for port in ports]
        answers += [(key, text) for text in texts]
        if not simulation.expected.names.add(host.index, self.name, self.container, tuple(answers)):
            return False
        wanted = NameAdd(self.container, name_of(self.name), addresses, -1, ports, texts)
        simulation.command(host, self.name, "add-name", wanted)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"dns-add {self.container} {self.name}"


@dataclass(frozen=True, slots=True)
class RemoveName(HostAction):
    """`weave dns-remove` removes a name that was added."""

    name: str
    tone = ActionCategory.USE
    phrases = ("a name is removed", "{} names are removed")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        if host.replica is None or not simulation.expected.names.remove(host.index, self.name):
            return False
        simulation.command(host, self.name, "remove-name", NameRemove("", name_of(self.name), ()))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"dns-remove {self.name}"


def attached(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Attach a new container."""
    if has_room(context, host):
        yield Attach(HostIndex(host.index), new_name(context))


def detached(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Detach a container."""
    name = context.user(host, is_attached=True)
    if name:
        yield Detach(HostIndex(host.index), name)


def ended(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Stop a container, and sometimes restart it under the same name, as orchestrators do."""
    name = context.user(host, is_attached=True)
    if name:
        index = HostIndex(host.index)
        yield ExitContainer(index, name)
        if context.entropy.random() < RESTARTED:
            context.later(RESTART_MS, lambda: iter((Attach(index, name),)))


def moves(context: GeneratorContext) -> Iterator[Action]:
    """Move an address to an attached container on any host."""
    host = context.host()
    name = "" if host is None else context.user(host, is_attached=True)
    if host is not None and name:
        yield Move(HostIndex(host.index), name, context.entropy.choice(MOBILE))


def added_names(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Add a DNS name to an attached container."""
    container = context.user(host, is_attached=True)
    if container and len(context.simulation.expected.names.there(host.index)) < ADDED_MAX:
        name = f"N{context.next('name')}"
        has_port, has_text = (
            context.entropy.random() < EXTRA_RECORD_PROBABILITY,
            context.entropy.random() < EXTRA_RECORD_PROBABILITY,
        )
        yield AddName(HostIndex(host.index), container, name, has_port, has_text)


def removed_names(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Remove a DNS name that was added."""
    names = context.simulation.expected.names.there(host.index)
    if names:
        yield RemoveName(HostIndex(host.index), context.entropy.choice(names))


def pod(container: str, label: str) -> SetWorkload:
    """Return the command that publishes a pod's workload."""
    name = f"{container}-pod"
    return SetWorkload(container, "default", name, name, (label,))


def has_room(context: GeneratorContext, host: Host) -> bool:
    """Return whether a host is below its limit of users."""
    return len(context.simulation.expected.users[host.index]) < CONTAINERS_MAX


def new_name(context: GeneratorContext) -> str:
    """Return an unused container name."""
    return f"c{context.next('container')}"
