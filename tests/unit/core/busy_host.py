"""A test host with a container and two services, which can be fed arbitrary replicated records from peers."""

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

INCARNATION = 1_000
"""The host's incarnation, high enough that tests can invent many earlier ones."""
DOMAIN = "weave.local."
QUERIES = ("web", "api", "c1", "c7", "10.32.0.200", "fd00::7", LOW, "n", "x")


class BusyHost(Driven):
    """A host with a container and two services: one has a local endpoint, and the other can have remote ones."""

    def __init__(self, host_config: Config | None = None) -> None:
        super().__init__(host_config or config(datapath=True, no_masq_local=True), incarnation=INCARNATION)
        self.process(self.book.session(1, LOW))
        self.process(self.book.hears(1, Digest(self.book.replica.store.digest.root)))
        self.send_request(
            lambda request: AttachRequested(request, "c1", "ethwe", "/run/netns/c1", (), True, (f"web.{DOMAIN}",))
        )
        self.run_command(ServiceSet("web", "export", "80", (), (), ""))
        self.run_command(ServiceSet("api", "export", "81", (), ("api:80",), ""))
        ring = self.book.replica.allocator.ring
        assert ring is not None, "the ring exists after the first allocation"
        self.ring_id = ring.ring_id

    def run_effect(self, effect: Effect) -> None:
        super().run_effect(effect)
        if isinstance(effect, CheckEndpoints):
            results = tuple(CheckResult(check, (check.host,), "") for check in effect.checks if check.host[0].isdigit())
            self.process(self.book.happens(EndpointsChecked(results, ())))

    def run_command(self, command: Command) -> str:
        return self.send_request(lambda request: CommandReceived(request, command))

    def attach(self, container: str, *names: str) -> str:
        """Attach a container and return the response."""
        path = f"/run/netns/{container[-8:]}"
        return self.send_request(lambda request: AttachRequested(request, container, "ethwe", path, (), True, names))

    def hears(self, origin: Origin, changes: Sequence[Change]) -> None:
        """Receive facts from a peer; `{ring}` in a key is replaced with the current ring ID."""
        stream = self.book.replica.store.stream(origin) or Stream.empty(origin)
        after = stream.append(
            [Change(change.key.replace("{ring}", self.ring_id), change.kind, change.body) for change in changes]
        )
        self.process(self.book.hears(1, Deltas((after.delta(stream.head.seq),))))
        self.settle()

    def render_reports(self) -> None:
        """Render the status, the topology map and `weave why` explanations."""
        replica = self.book.replica
        status = replica.describe(Instant(self.book.now_ms, 0))
        json.dumps(draw(status, replica.facts))
        streams = [replica.store.delta_for(origin, 0) for origin in replica.store.origins()]
        past = Past(status.config, streams, 0, random.Random(1))
        for query in QUERIES:
            explain(query, past, ())

    def send_typical_requests(self) -> None:
        """Send typical user requests."""
        self.run_command(ServiceBind("api", ("c1:80",)))
        self.run_command(ServiceRemove("api"))
        self.run_command(ServiceSet("api", "export", "81", (), ("api:80",), ""))
        self.send_request(
            lambda request: AttachRequested(request, f"c{request}", "ethwe", f"/run/netns/c{request}", (), True)
        )
        self.process(self.book.happens(ContainerGone(f"c{self._requests}", is_removed=True)))
