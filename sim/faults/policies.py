"""Simulates users who apply and remove network policies (`weave policy`) and change container labels."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from core.effects import Answer, Ok
from core.events import CommandReceived, PolicyRemove, PolicySet, SetWorkload
from core.policy.parse_network_policy import API_VERSIONS, CLUSTER_POLICY, NETWORK_POLICY
from core.policy.registry import validated
from core.policy.strict_reader import PolicyError
from sim.action import Action, ActionCategory, HostAction, HostIndex
from sim.faults.generator import GeneratorContext
from sim.simulation import Simulation
from sim.world.host import Host

# The rest of the simulator runs without PyYAML, as in `make demo-sim`.
lazy from core.policy.parse_yaml import documents_of

POLICIES_MAX = 6
"""Small, so that most changes affect an existing policy."""
LABELS = ("app=a", "app=b", "tier=x")
_A, _B = ({"podSelector": {"matchLabels": {"app": value}}} for value in "ab")
_PODS = {"pods": {"namespaceSelector": {}, **_A}}
# Any: these are JSON documents.
SPECS: tuple[dict[str, Any], ...] = (
    {"podSelector": {}},
    {**_A, "ingress": [{"from": [_B], "ports": [{"port": 80}]}]},
    {"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": "10.32.0.0/25"}}]}]},
    {
        "podSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["a"]}]},
        "ingress": [{"from": [{"ipBlock": {"cidr": "10.32.0.0/16", "except": ["10.32.0.0/26"]}}]}],
    },
    {
        "tier": "Admin",
        "priority": 5,
        "subject": {"namespaces": {}},
        "ingress": [{"action": "Deny", "from": [_PODS], "protocols": [{"tcp": {"destinationPort": {"number": 80}}}]}],
    },
    {
        "tier": "Baseline",
        "priority": 5,
        "subject": _PODS,
        "egress": [{"action": "Deny", "to": [{"networks": ["0.0.0.0/0"]}]}],
    },
)
"""The available policy specs. Actions refer to them by index."""


def document_of(policy: int, spec: int) -> tuple[str, str]:
    """Return the name and the JSON document of a policy."""
    content, name = SPECS[spec % len(SPECS)], f"p{policy}"
    kind = CLUSTER_POLICY if "tier" in content else NETWORK_POLICY
    metadata = {"name": name}
    return name, json.dumps({"kind": kind, "apiVersion": API_VERSIONS[kind], "metadata": metadata, "spec": content})


@dataclass(frozen=True, slots=True)
class ApplyPolicy(HostAction):
    """`weave policy apply` with one of the sample policies that seeds use. For your own, use `ApplyPolicyYaml`."""

    policy: int
    """The number in the policy's name."""
    spec: int
    """An index into `SPECS`."""
    covers_all: bool = False
    """Stored scenarios may have this. It has no effect, because every policy covers all interfaces."""
    tone = ActionCategory.USE
    phrases = ("a policy is applied", "{} policies are applied")

    def caption(self, names: tuple[str, ...]) -> str:
        return f"apply policy policy {self.policy} spec {self.spec}"

    def apply(self, simulation: Simulation) -> bool:
        _, text = document_of(self.policy, self.spec)
        return simulation.operate(simulation.world.hosts[self.host], PolicySet((text,), "operator"))


@dataclass(frozen=True, slots=True)
class RemovePolicy(HostAction):
    """`weave policy rm` for a policy of `ApplyPolicy`."""

    policy: int
    tone = ActionCategory.USE
    phrases = ("a policy is removed", "{} policies are removed")

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], PolicyRemove((f"p{self.policy}",), "operator"))


@dataclass(frozen=True, slots=True)
class ApplyPolicyYaml(HostAction):
    """`weave policy apply` with the text of your own file, which may have several documents."""

    text: str
    tone = ActionCategory.USE
    phrases = ("a policy file is applied", "{} policy files are applied")

    def caption(self, names: tuple[str, ...]) -> str:
        return "apply a policy file"

    def documents(self) -> tuple[str, ...]:
        """Return the documents as JSON. Raises: PolicyError if every agent would reject them."""
        parsed = list(documents_of(self.text.encode(errors="surrogatepass"), "the text"))
        if not any(isinstance(document, dict) for document in parsed):
            raise PolicyError("there is no policy in the text: pass the contents of a policy file, not its name")
        documents = tuple(map(json.dumps, parsed))
        validated(documents)
        return documents

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], PolicySet(self.documents(), "operator"))


@dataclass(frozen=True, slots=True)
class RemoveNamedPolicy(HostAction):
    """`weave policy rm` with `NAME` or `NAMESPACE/NAME`."""

    name: str
    tone = ActionCategory.USE
    phrases = RemovePolicy.phrases

    def caption(self, names: tuple[str, ...]) -> str:
        return f"remove policy {self.name}"

    def apply(self, simulation: Simulation) -> bool:
        return simulation.operate(simulation.world.hosts[self.host], PolicyRemove((self.name,), "operator"))


@dataclass(frozen=True, slots=True)
class LabelContainer(HostAction):
    """A container's label changes, like that of a pod."""

    container: str
    label: str
    tone = ActionCategory.USE
    phrases = ("a container is labelled", "{} containers are labelled")

    def caption(self, names: tuple[str, ...]) -> str:
        return f"label {self.container} {self.label}"

    def apply(self, simulation: Simulation) -> bool:
        host, name = simulation.world.hosts[self.host], self.container
        user = simulation.expected.users[host.index].get(name)
        # The labels of pods come from Kubernetes (`LabelPod`).
        if user is None or not user.is_attached or simulation.scenario.cluster:
            return False
        if host.replica is None:
            return False
        pods, request = simulation.expected.pods, simulation.new_request(host, "", "operate")
        was_running = user.is_running

        def answered(answer: Answer | None) -> None:
            # A later request may be for another label, and an attachment that fails takes its label with it.
            is_final = was_running and host.last_request == request
            if is_final and answer is not None and isinstance(answer.reply, Ok):
                pods.answered(host.index, f"{name} {self.label}")

        pods.record_request(host.index, name)
        simulation.on_reply[host.index, request] = answered
        simulation.world.apply(host, CommandReceived(request, SetWorkload(name, "default", name, name, (self.label,))))
        return True


def applied(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Create or update a policy."""
    policy, spec = context.entropy.randint(1, POLICIES_MAX), context.entropy.randrange(len(SPECS))
    yield ApplyPolicy(HostIndex(host.index), policy, spec)


def removed(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Remove a policy, if it exists."""
    yield RemovePolicy(HostIndex(host.index), context.entropy.randint(1, POLICIES_MAX))


def labelled(context: GeneratorContext, host: Host) -> Iterator[Action]:
    """Change a container's label."""
    name = context.user(host, is_attached=True)
    if name:
        yield LabelContainer(HostIndex(host.index), name, context.entropy.choice(LABELS))
