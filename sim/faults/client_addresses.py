"""Simulates exports that keep the client's address, and containers whose own routing overrides their return paths."""

from collections.abc import Iterator
from dataclasses import dataclass

from sim.action import Action, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.faults.network_services import ServeOnNetwork
from sim.faults.services import BindService, Export, RemoveService, has_few_hosts, has_only_ipv4
from sim.simulation import Simulation
from sim.world.host import Host
from sim.world.names import netns_of

FIRST_SERVICE, SERVICES_MAX = 2_000, 4
"""The numbers of these services are above those of all others."""
DIVERTED_MS = (1_000, 60_000)
"""How long a container overrides its return paths."""


@dataclass(frozen=True, slots=True)
class DivertReplies(HostAction):
    """An attached container adds a routing rule that no return path can precede, or removes it."""

    container: str
    is_diverted: bool = True
    phrases = ("a container's routing of replies changes", "the routing of replies changes {} times")

    def apply(self, simulation: Simulation) -> bool:
        host, netns = simulation.world.hosts[self.host], netns_of(self.container)
        user = simulation.expected.users[host.index].get(self.container)
        if self.is_diverted == (netns in host.diverted) or user is None or not user.is_attached:
            return False
        if self.is_diverted:
            host.diverted.add(netns)
        else:
            host.diverted.remove(netns)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"{self.container} {'diverts' if self.is_diverted else 'no longer diverts'} its replies"


def changes(context: GeneratorContext) -> Iterator[Action]:
    """Create or change such an export, or let a container divert its replies for a while."""
    host = context.host()
    if host is None:
        return
    container = context.user(host, is_attached=True)
    choices = [*_new_exports(context, host), *_changes_of_exports(context, host, container)]
    if container and context.count("keeping service"):
        choices.append(DivertReplies(HostIndex(host.index), container))
    if not choices:
        return
    action = context.entropy.choice(choices)
    if isinstance(action, DivertReplies):
        context.later(DIVERTED_MS, lambda: iter((DivertReplies(action.host, container, is_diverted=False),)))
    elif isinstance(action, Export | ServeOnNetwork) and action.service == _next_number(context):
        context.next("keeping service")
    yield action


def _new_exports(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Yield an export of all containers on `weave`, and one of a container on a named network.

    Every second one is on all hosts.
    """
    if context.count("keeping service") >= SERVICES_MAX:
        return
    index, number = HostIndex(host.index), _next_number(context)
    is_everywhere = number % 2 == 1 and has_few_hosts(context.simulation)
    yield Export(index, number, "", is_everywhere, keeps_client_address=None if has_only_ipv4(host) else True)
    users = [user for users in context.simulation.expected.users for user in users.values() if user.network]
    if users:
        user = context.entropy.choice(users)
        yield ServeOnNetwork(index, number, user.network, user.container, is_everywhere, keeps_client_address=None)


def _changes_of_exports(context: GeneratorContext, host: Host, container: str) -> Iterator[Action]:
    """Yield the changes of this host's exports on `weave`. `sim.faults.network_services` changes the others."""
    index = HostIndex(host.index)
    for number, promised in context.simulation.expected.services.sure():
        if number >= FIRST_SERVICE and promised.host == host.index and not (promised.network or promised.is_gone):
            yield BindService(index, number, container)
            yield Export(index, number, promised.container, keeps_client_address=not promised.keeps_client_address)
            yield RemoveService(index, number)


def _next_number(context: GeneratorContext) -> int:
    return FIRST_SERVICE + context.count("keeping service")
