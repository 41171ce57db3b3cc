"""A replica with a fake kernel, to which tests attach containers."""

from core.effects import Answer, DumpKernel, Effect, Execute, Ok
from core.events import (
    AttachRequested,
    DetachRequested,
    KernelDumped,
    OpsDone,
)
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord
from core.kernel.objects import (
    KernelObject,
    Op,
)
from core.kernel.plan import attachment_of
from core.types import RequestId
from sim.world.kernel import FakeKernel
from tests.unit.core.playbook import ME, Playbook, config, of

NETNS = "/run/netns/c1"


class Host:
    """A replica with a fake kernel."""

    def __init__(self, dns_server_addresses: tuple[str, ...] = ()) -> None:
        self.book = Playbook(config(datapath=True, dns_server_addresses=dns_server_addresses))
        self.kernel = FakeKernel()
        self.answers: list[Answer] = []
        self.ops: list[Op] = []
        self.process(self.book.start())
        self.settle()

    def process(self, effects: list[Effect]) -> None:
        self.answers += of(effects, Answer)
        for effect in effects:
            if isinstance(effect, DumpKernel):
                self.process(self.book.happens(KernelDumped(self.kernel.observe())))
            elif isinstance(effect, Execute):
                self.ops += effect.ops
                results = tuple((op, self.kernel.execute(op)) for op in effect.ops)
                self.process(self.book.happens(OpsDone(results)))

    def settle(self) -> None:
        self.book.advance(1_000)
        self.process(self.book.fire_timer("reconcile"))

    def attach(self, *addresses: str, number: int = 1, container: str = "c1", netns: str = NETNS) -> None:
        attach_request = AttachRequested(RequestId(number), container, "ethwe", netns, addresses, multicast_route=True)
        self.process(self.book.happens(attach_request))
        self.settle()

    def detach(self, *addresses: str, number: int = 2) -> None:
        self.process(self.book.happens(DetachRequested(RequestId(number), "c1", "ethwe", addresses)))
        self.settle()

    @property
    def record(self) -> AttachmentRecord | None:
        return self.book.replica.facts.get(ME, attachment_key("c1", "ethwe"), AttachmentRecord)

    def held(self) -> list[str]:
        return [str(cidr) for cidr in self.book.replica.allocator.held("c1")]


def replies(host: Host) -> list[str]:
    return [reply.text if isinstance(reply := answer.reply, Ok) else f"no: {reply.why}" for answer in host.answers]


def without_endpoints(kernel: FakeKernel) -> tuple[KernelObject, ...]:
    return tuple(item for item in kernel.observe() if attachment_of(item) is None)
