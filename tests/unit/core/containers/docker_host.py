"""One agent's state machine with a fake kernel, to which a test reports Docker containers."""

from __future__ import annotations

import random
from typing import Any

from core.containers.description import READY, Description
from core.effects import Effect, ListContainers
from core.events import (
    AttachRequested,
    Command,
    CommandReceived,
    ContainerInspected,
    Event,
    ListingRequested,
    SetWorkload,
)
from core.facts.keys import container_key
from core.facts.types import ContainerRecord
from core.views.past_status import Past
from core.views.why.explain import explain
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import ME, config


class DockerHost(Driven):
    def __init__(self, **settings: Any) -> None:
        super().__init__(config(datapath=True, **settings))
        self.replica = self.book.replica

    def happens(self, event: Event) -> None:
        self.process(self.book.happens(event))

    def describe(self, ident: str, state: str = READY, **fields: Any) -> None:
        self.happens(ContainerInspected(Description(ident, f"name-{ident}", state, **fields)))

    def attach(self, holder: str, *names: str, addresses: tuple[str, ...] = ()) -> str:
        """Attach a container, and return its address."""
        workload, netns = SetWorkload(holder, "default", holder, holder), f"/run/netns/{holder}"
        reply = self.send_request(
            lambda request: AttachRequested(request, holder, "ethwe", netns, addresses, True, names, workload=workload)
        )
        return reply.partition("/")[0]

    def command(self, command: Command) -> str:
        return self.send_request(lambda request: CommandReceived(request, command))

    def record(self, ident: str) -> ContainerRecord | None:
        return self.replica.facts.get(ME, container_key(ident), ContainerRecord)

    def why(self, what: str) -> str:
        store = self.replica.store
        past = Past(self.replica.config, [store.delta_for(item, 0) for item in store.origins()], 0, random.Random(1))
        explanation = explain(what, past, ())
        return "\n".join((explanation.headline, *(step.text for step in explanation.steps)))


class ListingHost(DockerHost):
    def __init__(self) -> None:
        self.listed: dict[str, dict[str, str]] = {}
        super().__init__()
        self.happens(ListingRequested())

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, ListContainers):
            self.listed = {ident: labels for ident, labels in self.listed.items() if ident not in effect.removed}
            self.listed |= {item.id: dict(item.labels) for item in effect.updated}
        super().run_effect(effect)
