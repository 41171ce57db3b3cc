"""A host whose containers have policy identities (workloads)."""

from core.config import Config
from core.effects import Answer, Ok, Refusal
from core.events import CommandReceived, SetWorkload
from core.facts.types import WorkloadRecord
from core.policy.workloads import workload_of
from core.types import RequestId
from tests.unit.core.playbook import ME, Playbook, of

POD = SetWorkload("c1", "default", "web-0", "u1", ("tier=front", "app=web"), ("http=80/tcp", "dns=53/udp"))


class Host(Playbook):
    """A host whose commands complete immediately."""

    def __init__(self, host_config: Config | None = None) -> None:
        super().__init__(host_config)
        self.start()

    def publish(self, command: SetWorkload) -> Ok | Refusal:
        (answer,) = of(self.happens(CommandReceived(RequestId(1), command)), Answer)
        return answer.reply

    def published(self) -> WorkloadRecord | None:
        return workload_of(self.replica.facts, ME, "c1")
