"""Simulates Kubernetes activity and faults: node deletions, pod and policy changes, and an unreliable API server.

As in a cloud, a node is deleted only when its machine is down. If the machine comes back, it is a new node with the
same name.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.containers import Attach, ExitContainer, has_room, new_name, pod
from sim.faults.generator import Choice, GeneratorContext
from sim.faults.links import Heal, Split
from sim.faults.machines import CutPower, starting
from sim.faults.policies import SPECS, document_of
from sim.simulation import Simulation

DEATHS_MS = (40_000, 160_000)
"""Interval between machine failures."""
PODS_MS = (2_000, 20_000)
"""Interval between pod changes."""
API_FAULTS_MS = (5_000, 90_000)
"""Interval between API server faults."""
DELETION_MS = (0, 60_000)
"""Delay from a machine's failure to the deletion of its node."""
RETURN_MS = (20_000, 400_000)
"""Downtime of a failed machine, which may or may not be long enough for a takeover."""
TOGETHER = 0.3
"""Probability that two machines fail together."""
APART_MS = (100_000, 250_000)
"""How long a node that is missing from the others' node list is partitioned: longer than a takeover takes."""
LATE_MS = (100, 30_000)
BEHIND = (1, 2, 5, 1_000)
"""Number of changes that a stale response lacks."""
LABELS = ("app=web", "app=api", "tier=front")
SLOW_MAX_MS = 60_000
POLICIES_MS = (10_000, 90_000)
"""Interval between policy changes."""
REMOVED = 0.4
"""Probability that a policy change is a deletion."""


@dataclass(frozen=True, slots=True)
class DeleteNode(HostAction):
    """The cloud provider or `kubectl delete node` deletes the node of a powered-off machine."""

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
    """The API server goes down."""

    phrases = ("the API server goes down", "the API server goes down {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _set_api_server(simulation, is_away=True)


@dataclass(frozen=True, slots=True)
class StartApiServer(Action):
    """The API server is available again, without added latency."""

    tone = ActionCategory.REPAIR
    phrases = ("the API server recovers", "the API server recovers {} times")

    def apply(self, simulation: Simulation) -> bool:
        return _set_api_server(simulation, is_away=False)


@dataclass(frozen=True, slots=True)
class SlowApiServer(Action):
    """The API server's responses are delayed."""

    by_ms: int
    """The maximum delay."""
    phrases = ("the API server becomes slow", "the API server becomes slow {} times")

    def apply(self, simulation: Simulation) -> bool:
        if simulation.api_server is None or not 0 < self.by_ms <= SLOW_MAX_MS:
            return False
        simulation.api_server.slow_us = self.by_ms * 1000
        return True


@dataclass(frozen=True, slots=True)
class ServeStaleResponses(HostAction):
    """One host receives stale responses from the API server."""

    behind: int
    """Number of changes that they lack; 0 ends the fault."""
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
    """A pod's label changes."""

    container: str
    label: str
    tone = ActionCategory.USE
    phrases = ("a pod is labelled", "{} pods are labelled")

    def apply(self, simulation: Simulation) -> bool:
        host = simulation.world.hosts[self.host]
        user = simulation.expected.users[host.index].get(self.container)
        if host.replica is None or user is None or not user.is_attached:
            return False
        simulation.expected.pods.record_request(host.index, self.container)
        simulation.command(host, f"{self.container} {self.label}", "label", pod(self.container, self.label))
        return True

    def caption(self, names: tuple[str, ...]) -> str:
        return f"label {self.container} {self.label}"


@dataclass(frozen=True, slots=True)
class KubectlApply(HostAction):
    """`kubectl apply` creates or updates a policy in the host's cluster."""

    policy: int
    """The number in the policy's name."""
    spec: int
    """An index into `sim.faults.policies.SPECS`."""
    tone = ActionCategory.USE
    phrases = ("a cluster gets a policy", "clusters get {} policies")

    def apply(self, simulation: Simulation) -> bool:
        server, (name, document) = simulation.api_server, document_of(self.policy, self.spec)
        return server is not None and server.set_policy(self.host, name, document)


@dataclass(frozen=True, slots=True)
class KubectlDelete(HostAction):
    """`kubectl delete` removes a policy from the host's cluster."""

    policy: int
    tone = ActionCategory.USE
    phrases = ("a policy is removed from a cluster", "{} policies are removed from clusters")

    def apply(self, simulation: Simulation) -> bool:
        server, (name, _) = simulation.api_server, document_of(self.policy, 0)
        return server is not None and server.set_policy(self.host, name, "")


def deaths(context: GeneratorContext) -> Iterator[Action]:
    """Power off a minority of the machines, and delete their nodes later."""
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
    """Make the API server unavailable, slow or stale for a while."""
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
        yield ServeStaleResponses(index, context.entropy.choice(BEHIND))
        context.end_later(ServeStaleResponses(index, 0))


def _hide_node(context: GeneratorContext) -> Iterator[Action]:
    """Partition a node while all other hosts receive node lists from before it joined."""
    host, server = context.host(), context.simulation.api_server
    if host is None or server is None or len(context.simulation.world.hosts) < 3:
        return
    behind = server.changes_since(host.index)
    others = [HostIndex(other.index) for other in context.simulation.world.hosts if other is not host]
    yield Split((HostIndex(host.index),))
    for index in others:
        yield ServeStaleResponses(index, behind)
    repairs = (Heal(), *(ServeStaleResponses(index, 0) for index in others))
    context.later(APART_MS, lambda: iter(repairs))


def pods(context: GeneratorContext) -> Iterator[Action]:
    """Start a pod, change its label, or stop its sandbox container."""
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
        yield ExitContainer(index, name)


def policies(context: GeneratorContext) -> Iterator[Action]:
    """Create, update or delete a policy."""
    index, number = (
        HostIndex(context.entropy.randrange(len(context.simulation.world.hosts))),
        context.entropy.randint(1, 3),
    )
    if context.entropy.random() < REMOVED:
        yield KubectlDelete(index, number)
    else:
        yield KubectlApply(index, number, context.entropy.randrange(len(SPECS)))


def end_faults(simulation: Simulation) -> None:
    """End all faults of the API server."""
    if simulation.api_server is not None:
        _set_api_server(simulation, is_away=False)
        simulation.api_server.behind.clear()


def _set_api_server(simulation: Simulation, *, is_away: bool) -> bool:
    server = simulation.api_server
    if server is None:
        return False
    server.is_away, server.slow_us = is_away, 0
    return True
