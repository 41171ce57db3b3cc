"""A replica with a fake kernel, for tests of `weave expose`."""

from dataclasses import replace

from core.attach.exposure import HOST_NETNS
from core.events import AttachRequested, DetachRequested
from core.facts.types import NameRecord, UnmaskedRecord
from core.kernel.nat_objects import ANY_SOURCE, BridgeAddress, NatRules
from core.kernel.plan import EXPOSED
from crdt.fact import Delta
from sim.world.kernel import FakeKernel
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import ME, config


class Host(Driven):
    """A host that can be exposed."""

    def __init__(self, streams: tuple[Delta, ...] = (), kernel: FakeKernel | None = None, **changes: object) -> None:
        super().__init__(config(datapath=True, **changes), streams, kernel)

    def expose(self, *addresses: str, name: str = "", masquerade: bool = True, is_closed: bool = False) -> str:
        names = (name,) if name else ()
        return self.send_request(
            lambda request: AttachRequested(
                request, *EXPOSED, HOST_NETNS, addresses, False, names, masquerade=masquerade, is_closed=is_closed
            )
        )

    def hide(self, *addresses: str) -> str:
        return self.send_request(lambda request: DetachRequested(request, *EXPOSED, addresses))

    def addresses(self) -> list[str]:
        return [item.cidr for item in self.kernel.observe() if isinstance(item, BridgeAddress)]

    def nat_rules(self) -> NatRules | None:
        """Return the rules without their `sources`, which tests with real packets check."""
        rules = (item for item in self.kernel.observe() if isinstance(item, NatRules))
        return next((replace(item, sources=ANY_SOURCE) for item in rules), None)

    def names(self) -> list[tuple[str, str]]:
        records = self.book.replica.facts.of(ME, NameRecord)
        return [(record.name, str(record.why)) for _, record in records]

    def unmasked(self) -> list[str]:
        return [record.subnet for _, record in self.book.replica.facts.of(ME, UnmaskedRecord)]

    def held(self) -> list[str]:
        return [str(cidr) for cidr in self.book.replica.allocator.held(EXPOSED[0])]
