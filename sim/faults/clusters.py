"""A Kubernetes cluster: nodes that are deleted, pods that come and change, and an API server that is of little help.

A node is deleted only when its machine is dead, as clouds do it. The machine may come back, and is then a new node of
the same name.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.containers import Attach, EndContainer, has_room, new_name, pod
from sim.faults.generator import Choice, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, starting
from sim.faults.policies import SPECS, document_of
from sim.simulation import Simulation

DEATHS_MS = (40_000, 160_000)
"""Between two deaths of machines."""
PODS_MS = (2_000, 20_000)
"""Between two changes of pods."""
API_FAULTS_MS = (5_000, 90_000)
"""Between two troubles with the API server."""
DELETION_MS = (0, 60_000)
"""How long after a death its node is deleted."""
RETURN_MS = (20_000, 400_000)
"""How long the dead stay dead: long enough for others to take over what they had, or too short."""
TOGETHER = 0.3
"""Chance that two machines die together."""
APART_MS = (100_000, 250_000)
"""How long a node is cut off that others do not find in the list: longer than it takes to remove a dead one."""
LATE_MS = (100, 30_000)
BEHIND = (1, 2, 5, 1_000)
"""How many changes an answer of yesterday lacks."""
LABELS = ("app=web", "app=api", "tier=front")
SLOW_MAX_MS = 60_000
POLICIES_MS = (10_000, 90_000)
"""Between two changes of policies."""
REMOVED = 0.4
"""Share of these that are removals."""


@dataclass(frozen=True, slots=True)
class DeleteNode(HostAction):
    """The cloud, or `kubectl delete node`, says that a machine is gone for good."""

    tone = ActionCategory.USE
    phrases = ("a node is deleted", "{} nodes are deleted")

    def apply(self, simulation: Simulation) -> bool:
        host, server = simulation.world.hosts[self.host], simulation.api_server
        if server is None or not host.is_powered_off or not server.delete(host.index):
            return False
        for name in tuple(simulation.expected.users[host.index]):
            simulation.expected.release_all(host.index, name)
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return "delete node"


@dataclass(frozen=True, slots=True)
class StopApiServer(Action):
    """The API server is away."""

    phrases = ("the API server goes down", "the API server goes down {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _set_api_server(simulation, is_away=True)


@dataclass(frozen=True, slots=True)
class StartApiServer(Action):
    """The API server is back, and quick."""

    tone = ActionCategory.REPAIR
    phrases = ("the API server recovers", "the API server recovers {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _set_api_server(simulation, is_away=False)


@dataclass(frozen=True, slots=True)
class SlowApiServer(Action):
    """Answers of the API server are late."""

    by_ms: int
    """The longest delay."""
    phrases = ("the API server becomes slow", "the API server becomes slow {} times")

    def apply(self, simulation: Simulation) -> bool:
        if simulation.api_server is None or not 0 < self.by_ms <= SLOW_MAX_MS:
            return False
        simulation.api_server.slow_us = self.by_ms * 1000
        return True


@dataclass(frozen=True, slots=True)
class AnswerYesterday(HostAction):
    """One host gets answers that lack the latest changes."""

    behind: int
    """How many; 0 for answers as they should be."""
    phrases = ("a host gets stale API responses", "hosts get stale API responses {} times")

    def apply(self, simulation: Simulation) -> bool:
        if simulation.api_server is None or self.behind < 0:
            return False
        simulation.api_server.behind[self.host] = self.behind
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"API is {self.behind} changes behind"


@dataclass(frozen=True, slots=True)
class LabelPod(HostAction):
    """A pod gets another label."""

    container: str
    label: str
    tone = ActionCategory.USE
    phrases = ("a pod is labelled", "{} pods are labelled")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        user = simulation.expected.users[host.index].get(self.container)
        if host.replica is None or user is None or not user.is_attached:
            return False
        simulation.expected.pods.ask(host.index, self.container)
        simulation.command(host, f"{self.container} {self.label}", "label", pod(self.container, self.label))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"label {self.container} {self.label}"


@dataclass(frozen=True, slots=True)
class KubectlApply(HostAction):
    """`kubectl apply`: a policy is made or changed in the cluster of a host."""

    policy: int
    """Its name."""
    spec: int
    """Number of an entry of `sim.faults.policies.SPECS`."""
    tone = ActionCategory.USE
    phrases = ("a cluster gets a policy", "clusters get {} policies")

    def apply(self, simulation: Simulation) -> bool:
        server, (name, document) = simulation.api_server, document_of(self.policy, self.spec)
        return server is not None and server.set_policy(self.host, name, document)


@dataclass(frozen=True, slots=True)
class KubectlDelete(HostAction):
    """`kubectl delete`: a policy is removed from the cluster of a host."""

    policy: int
    tone = ActionCategory.USE
    phrases = ("a policy is removed from a cluster", "{} policies are removed from clusters")

    def apply(self, simulation: Simulation) -> bool:
        server, (name, _) = simulation.api_server, document_of(self.policy, 0)
        return server is not None and server.set_policy(self.host, name, "")


def deaths(context: GeneratorContext) -> Iterator[Action]:
    """Let machines die and their nodes be deleted, while most of the others live."""
    up = context.simulation.up()
    if len(up) <= 2:
        return
    count = 2 if len(up) > 3 and context.entropy.random() < TOGETHER else 1
    for host in context.entropy.sample(up, count):
        index = HostIndex(host.index)
        yield CutPower(index)
        context.later(DELETION_MS, _deletion(index))
        context.later(RETURN_MS, starting(host))


def _deletion(index: HostIndex) -> Choice:
    return lambda: iter((DeleteNode(index),))


def api_server_faults(context: GeneratorContext) -> Iterator[Action]:
    """Let the API server be away, slow or wrong for a while."""
    kind = context.entropy.randrange(4)
    if kind == 0:
        yield StopApiServer()
        context.end_later(StartApiServer())
    elif kind == 1:
        yield SlowApiServer(context.entropy.randint(*LATE_MS))
        context.end_later(StartApiServer())
    elif kind == 2:
        yield from _hide_node(context)
    else:
        index = HostIndex(context.entropy.choice(context.simulation.world.hosts).index)
        yield AnswerYesterday(index, context.entropy.choice(BEHIND))
        context.end_later(AnswerYesterday(index, 0))


def _hide_node(context: GeneratorContext) -> Iterator[Action]:
    """Cut a node off while all others get answers in which it is not there yet."""
    host, server = context.host(), context.simulation.api_server
    if host is None or server is None or len(context.simulation.world.hosts) < 3:
        return
    behind = server.changes_since(host.index)
    others = [HostIndex(other.index) for other in context.simulation.world.hosts if other is not host]
    yield Split((HostIndex(host.index),))
    for index in others:
        yield AnswerYesterday(index, behind)
    repairs = (Heal(), *(AnswerYesterday(index, 0) for index in others))
    context.later(APART_MS, lambda: iter(repairs))


def pods(context: GeneratorContext) -> Iterator[Action]:
    """Start a pod, give one another label, or restart its sandbox: a new container of the same pod."""
    host = context.host()
    if host is None or not host.config.datapath:
        return
    index, label = HostIndex(host.index), context.entropy.choice(LABELS)
    name = context.user(host, is_attached=True)
    draw = context.entropy.random()
    if draw < 0.5 and has_room(context, host):
        yield Attach(index, new_name(context), label=label)
    elif name and draw < 0.8:
        yield LabelPod(index, name, label)
    elif name:
        yield EndContainer(index, name)


def policies(context: GeneratorContext) -> Iterator[Action]:
    """Make, change or remove a policy."""
    index, number = (
        HostIndex(context.entropy.randrange(len(context.simulation.world.hosts))),
        context.entropy.randint(1, 3),
    )
    if context.entropy.random() < REMOVED:
        yield KubectlDelete(index, number)
    else:
        yield KubectlApply(index, number, context.entropy.randrange(len(SPECS)))


def end_faults(simulation: Simulation) -> None:
    """Let the API server be there, quick and right."""
    if simulation.api_server is not None:
        _set_api_server(simulation, is_away=False)
        simulation.api_server.behind.clear()


def _set_api_server(simulation: Simulation, *, is_away: bool) -> bool:
    server = simulation.api_server
    if server is None:
        return False
    server.is_away, server.slow_us = is_away, 0
    return True
