"""What users do with containers: attach and detach them, end them, move addresses to them, name them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from core.dns.registry import port_of
from core.events import AttachRequested, ContainerGone, DetachRequested, NameAdd, NameRemove, SetWorkload
from core.kernel.objects import EndpointAddress
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host, is_managed
from sim.world.names import TOGETHER, name_of, netns_of

PORT, TEXT = "_http._tcp=80", "v=1"
"""What names that are added say besides addresses."""

CONTAINERS_MAX = 40
"""Per host: more say nothing new."""
RESTARTED = 0.4
"""Chance that a container comes back."""
RESTART_MS = (100, 40_000)
"""How long it is gone: less or more than its addresses are kept for it."""
ADDED_MAX = 20
"""Names that were added by hand, per host: more say nothing new."""
ADORNED = 0.3
"""Share of them with a port, and with a text."""
MOBILE = ("10.2.1.1/24", "10.2.1.2/24", "fd00:2:1::1/64")


@dataclass(frozen=True, slots=True)
class Attach(HostAction):
    """A container starts and is attached."""

    container: str
    address: str = ""
    """CIDR outside the range that hosts share; empty for any in the default subnets."""
    label: str = ""
    """The container is a pod with this label."""
    tone = ActionCategory.USE
    phrases = ("a container is attached", "{} containers are attached")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        if (self.address and is_managed(host, self.address.partition("/")[0])) or not simulation.new_user(
            host, name, is_attached=True
        ):
            return False
        host.netns[netns_of(name)] = None
        addresses = (self.address,) if self.address else ()
        workload = None
        if self.label:
            workload = pod(name, self.label)
            simulation.expected.pods.ask(host.index, name)
        names = name_of(name), TOGETHER
        request = simulation.new_request(host, name, "attach-given" if addresses else "attach", label=self.label)
        asked = AttachRequested(request, name, "ethwe", netns_of(name), addresses, True, names, workload=workload)
        simulation.world.apply(host, asked)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return " ".join(("attach", *filter(None, (self.container, self.address, self.label))))


@dataclass(frozen=True, slots=True)
class Detach(HostAction):
    """A container's interface is taken away."""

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
    """An address comes to a container that is on the network already; whoever has it lets go of it at that moment."""

    container: str
    address: str
    """CIDR outside the range that hosts share."""
    tone = ActionCategory.USE
    phrases = ("an address moves", "addresses move {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        ip = self.address.partition("/")[0]
        if is_managed(host, ip) or not host.config.datapath or not simulation.is_idle(host, name, is_attached=True):
            return False
        holders = [(other, item) for other in simulation.world.hosts for item in other.kernel.using(ip)]
        for other, item in holders:
            # Who cannot be asked to let go keeps it.
            if not isinstance(item, EndpointAddress) or not simulation.is_idle(other, item.container, is_attached=True):
                return False
            if (other, item.container) == (host, name):
                return False
        simulation.moving[ip] = None
        for other, item in holders:
            assert isinstance(item, EndpointAddress), "checked above"
            request = simulation.new_request(other, item.container, "move-out")
            simulation.world.apply(other, DetachRequested(request, item.container, item.ifname, (self.address,)))
        request = simulation.new_request(host, name, "move-in")
        simulation.world.apply(host, AttachRequested(request, name, "ethwe", netns_of(name), (self.address,), True))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"move {self.address} to {self.container}"


@dataclass(frozen=True, slots=True)
class EndContainer(HostAction):
    """A container ends, and its namespace with it."""

    container: str
    tone = ActionCategory.USE
    phrases = ("a container exits", "{} containers exit")

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        # It may end while no agent looks, and the next one finds its namespace gone; or before it is attached.
        user = simulation.expected.users[host.index].get(name)
        is_coming = any(
            one.user == name and one.kind.startswith("attach")
            for one in simulation.expected.pending[host.index].values()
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
    """`weave dns-add`: an attached container gets another name, maybe with a port and a text."""

    container: str
    name: str
    """Which; a name is added once."""
    has_port: bool = False
    """A service is announced, too."""
    has_text: bool = False
    """A text is, too."""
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
    """`weave dns-remove`: a name that was added is taken back."""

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
    """Let a container end, and sometimes one of the same name start soon, as orchestrators do."""
    name = context.user(host, is_attached=True)
    if name:
        index = HostIndex(host.index)
        yield EndContainer(index, name)
        if context.entropy.random() < RESTARTED:
            context.later(RESTART_MS, lambda: iter((Attach(index, name),)))


def moves(context: GeneratorContext) -> Iterator[Action]:
    """Give an address to a container that has others, on any host; whoever had it loses it."""
    host = context.host()
    name = "" if host is None else context.user(host, is_attached=True)
    if host is not None and name:
        yield Move(HostIndex(host.index), name, context.entropy.choice(MOBILE))


def added_names(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Give an attached container another name."""
    container = context.user(host, is_attached=True)
    if container and len(context.simulation.expected.names.there(host.index)) < ADDED_MAX:
        name = f"N{context.next('name')}"
        has_port, has_text = context.entropy.random() < ADORNED, context.entropy.random() < ADORNED
        yield AddName(HostIndex(host.index), container, name, has_port, has_text)


def removed_names(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Take back a name that was added."""
    names = context.simulation.expected.names.there(host.index)
    if names:
        yield RemoveName(HostIndex(host.index), context.entropy.choice(names))


def pod(container: str, label: str) -> SetWorkload:
    """Return what runs in the container of a pod."""
    name = f"{container}-pod"
    return SetWorkload(container, "default", name, name, (label,))


def has_room(context: GeneratorContext, host: Host) -> bool:
    """Say whether a host has room for another user."""
    return len(context.simulation.expected.users[host.index]) < CONTAINERS_MAX


def new_name(context: GeneratorContext) -> str:
    """Name a new container, or another user of an address."""
    return f"c{context.next('container')}"
