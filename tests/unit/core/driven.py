"""A test harness for the agent's state machine (`Replica`), with a fake kernel that applies operations immediately."""

from collections import deque
from collections.abc import Callable

from core.config import Config
from core.effects import Answer, DumpKernel, Effect, Execute, LookAtKernel, Ok
from core.events import Event, KernelDumped, OpsDone
from core.types import RequestId
from crdt.fact import Delta
from sim.world.kernel import FakeKernel
from tests.unit.core.playbook import Playbook, of


class Driven:
    """One host. Tests subclass it to execute additional effect types."""

    def __init__(
        self,
        host_config: Config,
        streams: tuple[Delta, ...] = (),
        kernel: FakeKernel | None = None,
        incarnation: int = 1,
    ) -> None:
        self.book = Playbook(host_config, streams, incarnation)
        self.kernel = kernel or FakeKernel()
        self.answers: list[str] = []
        self._requests = 0
        self._pending: deque[Effect] = deque()
        """Pending effects, in the order in which the kernel thread would execute them."""
        self.process(self.book.start())
        self.settle()

    def process(self, effects: list[Effect]) -> None:
        for answer in of(effects, Answer):
            self.answers.append(answer.reply.text if isinstance(answer.reply, Ok) else f"no: {answer.reply.why}")
        self._pending.extend(effects)
        if len(self._pending) > len(effects):
            return
        while self._pending:
            self.run_effect(self._pending[0])
            self._pending.popleft()

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, DumpKernel):
            part = effect.part if isinstance(effect, LookAtKernel) and effect.part.has_policy else None
            observed = self.kernel.observe() if part is None else self.kernel.observe_scope(part)
            self.process(self.book.happens(KernelDumped(observed, part)))
        elif isinstance(effect, Execute):
            self.process(self.book.happens(OpsDone(tuple((op, self.kernel.execute(op)) for op in effect.ops))))

    def settle(self) -> None:
        self.book.advance(1_000)
        self.process(self.book.fire_timer("reconcile"))

    def send_request(self, make_event: Callable[[RequestId], Event]) -> str:
        """Send a request, and return the latest response once the kernel operations have completed."""
        self._requests += 1
        self.process(self.book.happens(make_event(RequestId(self._requests))))
        self.settle()
        return self.answers[-1]
