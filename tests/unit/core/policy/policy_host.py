"""A replica that enforces network policies, and a sample policy."""

import json

from core.events import PolicySet, SetWorkload
from core.facts.keys import attachment_key, workload_key
from core.facts.types import AttachmentRecord, WorkloadRecord, put
from core.kernel.policy_objects import PolicyPort, verdict
from crdt.fact import Origin
from tests.unit.core.busy_host import BusyHost
from tests.unit.core.playbook import LOW

OTHER = Origin(LOW, 1)
TCP = 6


def policy(name: str, spec: dict, namespace: str = "default") -> str:
    head = {"kind": "NetworkPolicy", "apiVersion": "networking.k8s.io/v1"}
    return json.dumps({**head, "metadata": {"name": name, "namespace": namespace}, "spec": spec})


WEB_FROM_API = policy(
    "web-from-api",
    {
        "podSelector": {"matchLabels": {"app": "web"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "api"}}}], "ports": [{"port": 80}]}],
    },
)


class PolicyHost(BusyHost):
    """A host that enforces policies and can learn of remote containers."""

    def attach_with_labels(self, container: str, *labels: str) -> str:
        self.run_command(SetWorkload(container, "default", container, container, labels))
        return self.attach(container)

    def learn_remote(self, container: str, address: str, *labels: str) -> None:
        record = AttachmentRecord("02:00:00:00:00:aa", (f"{address}/24",), "/run/netns/x", False, "attach", 0)
        workload = WorkloadRecord("default", container, container, labels, (), 0)
        self.hears(OTHER, [put(workload_key(container), workload), put(attachment_key(container, "ethwe"), record)])

    def apply_policies(self, *documents: str) -> str:
        return self.run_command(PolicySet(documents, "anna"))

    def port(self, container: str) -> PolicyPort | None:
        ports = (item for item in self.kernel.observe() if isinstance(item, PolicyPort))
        return next((item for item in ports if item.container == container), None)

    def allows_ingress(self, container: str, source: str, port: int) -> bool:
        """Return whether the kernel allows a TCP packet from an address to a local container."""
        policy_port = self.port(container)
        entry = self.kernel.policy.get(("address", source))
        return policy_port is None or verdict(
            self.kernel.policy, policy_port.into, entry.class_id if entry else 0, TCP, port
        )
