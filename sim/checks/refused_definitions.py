"""Checks the part of invariant I29 that requires a host to accept a valid policy, export or import.

The reasons for a refusal follow from the users' commands and from the simulated world, never from the response:

- The host is being reset, shares its peer name with a clone, or need not be admitted by a locked or full network.
- Its disk has failed, and has not confirmed a commit since its repair.
- It is a Kubernetes node, which takes its policies only from its cluster.
- The users have come near a limit: that of waiting commands, of definitions, or of the host's facts.
- A service clashes with another one, or with a container's name. A service that is bound may not exist.
- Several Compose projects have the name of a service's target.
- The host cannot allocate an address in a service's named network (`availability`).

Every policy of a step is valid: it is a sample, or its scenario has been rejected. A script may give a service any name
and target, so only those of an ordinary form count as valid.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from core.effects import Answer, Effect, Persist, Refusal
from core.events import (
    CommandReceived,
    Event,
    NameAdd,
    Persisted,
    PersistFailed,
    PolicySet,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
    Started,
)
from core.facts.keys import service_key
from core.ordered_set import OrderedSet
from core.replica import Replica
from core.types import PORT_MAX, RequestId, Ticket
from crdt.fact import STREAM_FACTS_MAX, STREAM_SIZE_MAX
from sim.checks.availability import AvailabilityChecks
from sim.expected.services import ALL_HOSTS
from sim.expected.state import Violation
from sim.expected.writes import REMOVAL
from sim.faults import projects
from sim.faults.services import has_only_ipv4
from sim.simulation import Simulation
from sim.world.host import Host

WAITING_MAX = 64
"""Commands that a host holds until it has caught up with its peers."""
DEFINITIONS_MAX = 4096
"""Policies in a network, and also services."""
LABEL = r"[a-z0-9]([a-z0-9_-]{0,60}[a-z0-9])?"
TARGET = rf"{LABEL}(\.{LABEL}){{0,3}}\.?:80"
"""The targets of steps always have this port."""

Definition = PolicySet | ServiceSet | ServiceBind


@dataclass(slots=True)
class _Agent:
    """One run of a host's agent."""

    must_accept: dict[RequestId, Definition] = field(default_factory=dict)
    """The commands without a response for which there has never been a reason to refuse them."""
    has_seen_disk_fault: bool = False
    """Whether its disk has failed since it last confirmed a `trial`."""
    trial: Ticket | None = None
    """A commit that was submitted to the repaired, idle disk."""


class RefusalChecks:
    """Decides which policies and services must be accepted."""

    def __init__(self, simulation: Simulation, availability: AvailabilityChecks) -> None:
        self._simulation = simulation
        self._availability = availability
        self._agents = [_Agent() for _ in simulation.world.hosts]
        self._services: OrderedSet[ServiceSet] = OrderedSet()
        """All definitions that were ever requested. A host may still have any of them."""
        self._removed: OrderedSet[str] = OrderedSet()
        """The services whose removal was ever requested."""
        self._added_names: OrderedSet[str] = OrderedSet()
        """The first label of each name of `weave dns-add`."""

    def applied(self, host: Host, event: Event, effects: Sequence[Effect]) -> None:
        """Record a command, and drop those that the host may refuse from now on."""
        if isinstance(event, Started):
            self._agents[host.index] = _Agent()
        agent = self._agents[host.index]
        _follow_disk(agent, host, event, effects)
        if isinstance(event, CommandReceived):
            self._record(agent, event)
        for request, command in tuple(agent.must_accept.items()):
            if self._may_refuse(host, command):
                del agent.must_accept[request]

    def answered(self, host: Host, answer: Answer) -> None:
        """Check that a refusal has a reason. Raises: Violation."""
        command = self._agents[host.index].must_accept.pop(answer.request, None)
        if command is not None and isinstance(answer.reply, Refusal):
            kind = "policy" if isinstance(command, PolicySet) else "service"
            raise Violation(f"I29: {host.name} refused a valid {kind}: {answer.reply.why}")

    def _record(self, agent: _Agent, event: CommandReceived) -> None:
        command = event.command
        if isinstance(command, Definition):
            agent.must_accept[event.request] = command
        if isinstance(command, ServiceSet):
            self._services.add(command)
        elif isinstance(command, ServiceRemove):
            self._removed.add(command.name)
        elif isinstance(command, NameAdd):
            self._added_names.add(_first_label(command.name))

    def _may_refuse(self, host: Host, command: Definition) -> bool:
        if self._may_refuse_all(host) or self._is_near_a_limit(host):
            return True
        if isinstance(command, PolicySet):
            return host.config.is_node
        if not _has_ordinary_targets(command) or self._may_loop(command) or self._may_be_ambiguous(command):
            return True
        if isinstance(command, ServiceBind):
            return not self._must_know(host, command.name) or self._may_lack_return_path(host, command.name)
        if not _is_ordinary(command) or self._may_clash(command):
            return True
        return bool(command.network) and not self._availability.has_room_for_host(host, command.network)

    def _may_refuse_all(self, host: Host) -> bool:
        simulation = self._simulation
        if not isinstance(host.replica, Replica) or simulation.may_be_refused(host):
            return True
        is_cloned = any(other.is_copy and other.config.peer == host.config.peer for other in simulation.world.hosts)
        is_reset = any(pending.kind == "reset" for pending in simulation.expected.pending[host.index].values())
        return is_cloned or is_reset or self._agents[host.index].has_seen_disk_fault

    def _is_near_a_limit(self, host: Host) -> bool:
        """Half of a stream is left for the facts that are not saved yet, and for the agent's reserves."""
        expected, saved = self._simulation.expected, host.disk.synced
        commands = self._agents[host.index].must_accept.values()
        documents = [text for command in commands if isinstance(command, PolicySet) for text in command.documents]
        streams = list(filter(None, map(saved.stream, saved.incarnations(host.config.peer))))
        return (
            len(expected.pending[host.index]) > WAITING_MAX
            or len(expected.writes.by_key) + len(documents) >= DEFINITIONS_MAX
            or sum(stream.size for stream in streams) + sum(map(len, documents)) > STREAM_SIZE_MAX // 2
            or sum(stream.count for stream in streams) + len(documents) > STREAM_FACTS_MAX // 2
        )

    def _must_know(self, host: Host, name: str) -> bool:
        """Return whether a service has reached a host, and nobody has tried to remove it."""
        possible = self._simulation.expected.writes.at_host[host.index].possible.get(service_key(name), [REMOVAL])
        return REMOVAL not in possible and name not in self._removed

    def _may_lack_return_path(self, host: Host, name: str) -> bool:
        """Return whether an export may keep its clients' addresses, and its new target may be IPv6."""
        may_keep = any(it.name == name and it.keeps_client_address is not False for it in self._services)
        return may_keep and not has_only_ipv4(host)

    def _may_loop(self, command: ServiceSet | ServiceBind) -> bool:
        """Return whether a target has the name of a service."""
        names = [_first_label(target) for target in command.targets]
        return any(service.name in names for service in self._services)

    def _may_be_ambiguous(self, command: ServiceSet | ServiceBind) -> bool:
        """Return whether several projects have had a target's name on named networks. A placement reserves names."""
        name = _first_label(command.targets[0])
        owners = OrderedSet([projects.PROJECT] if name in projects.SERVICES else [])
        owners.add_all(self._projects_with(name))
        return len(owners) > 1

    def _projects_with(self, name: str) -> list[str]:
        """Return the project of each container that has had a name on a named network. A host may still resolve it."""
        owners = []
        for containers in self._simulation.plugin_containers.values():
            for description in (container.created for container in containers.values() if container.network):
                aliases = [alias for endpoint in description.endpoints for alias in endpoint.aliases]
                if name in map(str.lower, (description.name, description.service, *aliases)):
                    owners.append(description.project)
        return owners

    def _may_clash(self, command: ServiceSet) -> bool:
        """Return whether a port may be another service's, or a name another network's or a container's."""
        for other in self._services:
            if other.name == command.name and other.network != command.network:
                return True
            if other.name != command.name and other.port.partition("/")[0] in ("", command.port):
                return True
        users = (user for users in self._simulation.expected.users for user in users.values())
        is_taken = command.name in self._added_names or any(command.name in (it.name, it.container) for it in users)
        return command.kind == "import" and (is_taken or bool(self._projects_with(command.name)))


def _follow_disk(agent: _Agent, host: Host, event: Event, effects: Sequence[Effect]) -> None:
    """An agent can learn that its disk works again only from a commit that does not wait behind an earlier one."""
    if host.disk.is_failing or isinstance(event, PersistFailed):
        agent.has_seen_disk_fault, agent.trial = True, None
    elif isinstance(event, Persisted) and event.ticket == agent.trial:
        agent.has_seen_disk_fault, agent.trial = False, None
    elif agent.has_seen_disk_fault and agent.trial is None and not host.disk.is_busy:
        agent.trial = next((effect.ticket for effect in effects if isinstance(effect, Persist)), None)


def _is_ordinary(command: ServiceSet) -> bool:
    """Return whether a definition has one of the valid forms that steps use, apart from its targets."""
    has_port = command.port.isdecimal() and 0 < int(command.port) <= PORT_MAX
    has_names = all(re.fullmatch(LABEL, name) for name in (command.name, command.network) if name)
    if command.keeps_client_address and command.kind != "export":
        return False
    return has_port and has_names and command.hosts in ((), (ALL_HOSTS,)) and not command.check


def _has_ordinary_targets(command: ServiceSet | ServiceBind) -> bool:
    return len(command.targets) == 1 and re.fullmatch(TARGET, command.targets[0]) is not None


def _first_label(name: str) -> str:
    return re.split("[.:]", name)[0].lower()
