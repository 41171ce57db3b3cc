"""A test host with a container and two services, which can be fed arbitrary replicated records from peers."""

from __future__ import annotations

import json
import random
from collections.abc import Sequence

from core.config import Config
from core.effects import CheckEndpoints, Effect
from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    ContainerGone,
    EndpointsChecked,
    ServiceBind,
    ServiceRemove,
    ServiceSet,
)
from core.protocol.messages import Deltas, Digest
from core.services.health_checks import CheckResult
from core.types import Instant
from core.views.past_status import Past
from core.views.topology_map.build_snapshot import draw
from core.views.why.explain import explain
from crdt.fact import Change, Origin
from crdt.stream import Stream
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import LOW, config

LIFE = 1_000
"""The host's incarnation, high enough that tests can invent many earlier ones."""
DOMAIN = "weave.local."
WORDS = ("web", "api", "c1", "c7", "10.32.0.200", "fd00::7", LOW, "n", "x")


class BusyHost(Driven):
    """A host with a container and two services: one has a local endpoint, and the other can have remote ones."""

    def __init__(self, wanted: Config | None = None) -> None:
        super().__init__(wanted or config(datapath=True, no_masq_local=True), incarnation=LIFE)
        self.take(self.book.session(1, LOW))
        self.take(self.book.hears(1, Digest(self.book.replica.store.digest.root)))
        self.asks(
            lambda request: AttachRequested(request, "c1", "ethwe", "/run/netns/c1", (), True, (f"web.{DOMAIN}",))
        )
        self.says(ServiceSet("web", "export", "80", (), (), ""))
        self.says(ServiceSet("api", "export", "81", (), ("api:80",), ""))
        ring = self.book.replica.allocator.ring
        assert ring is not None, "it has an address"
        self.ring_id = ring.ring_id

    def carry_out(self, effect: Effect) -> None:
        super().carry_out(effect)
        if isinstance(effect, CheckEndpoints):
            results = tuple(CheckResult(check, (check.host,), "") for check in effect.checks if check.host[0].isdigit())
            self.take(self.book.happens(EndpointsChecked(results, ())))

    def says(self, command: Command) -> str:
        return self.asks(lambda request: CommandReceived(request, command))

    def runs(self, container: str, *names: str) -> str:
        """Attach a container and return the response."""
        path = f"/run/netns/{container[-8:]}"
        return self.asks(lambda request: AttachRequested(request, container, "ethwe", path, (), True, names))

    def hears(self, origin: Origin, changes: Sequence[Change]) -> None:
        """Receive facts from a peer; `{ring}` in a key is replaced with the current ring ID."""
        stream = self.book.replica.store.stream(origin) or Stream.empty(origin)
        after = stream.append([Change(one.key.replace("{ring}", self.ring_id), one.kind, one.body) for one in changes])
        self.take(self.book.hears(1, Deltas((after.delta(stream.head.seq),))))
        self.settle()

    def tells(self) -> None:
        """Render the status, the topology map and `weave why` explanations."""
        replica = self.book.replica
        status = replica.describe(Instant(self.book.now_ms, 0))
        json.dumps(draw(status, replica.facts))
        streams = [replica.store.delta_for(origin, 0) for origin in replica.store.origins()]
        past = Past(status.config, streams, 0, random.Random(1))
        for word in WORDS:
            explain(word, past, ())

    def works(self) -> None:
        """Send typical user requests."""
        self.says(ServiceBind("api", ("c1:80",)))
        self.says(ServiceRemove("api"))
        self.says(ServiceSet("api", "export", "81", (), ("api:80",), ""))
        self.asks(lambda request: AttachRequested(request, f"c{request}", "ethwe", f"/run/netns/c{request}", (), True))
        self.take(self.book.happens(ContainerGone(f"c{self._requests}", is_removed=True)))
