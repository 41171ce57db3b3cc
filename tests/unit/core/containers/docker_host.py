"""One agent's state machine with a fake kernel, to which a test reports Docker containers."""

import random
from typing import Any

from core.containers.description import READY, Description, Endpoint, RelaySettings
from core.effects import Effect, ListContainers, SetRelay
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
    def __init__(self, previous: DockerHost | None = None, **settings: Any) -> None:
        """With `previous`, this is the next agent of that host."""
        self.relays: dict[str, RelaySettings] = {} if previous is None else previous.relays
        store = None if previous is None else previous.replica.store
        streams = () if store is None else tuple(store.delta_for(origin, 0) for origin in store.origins())
        super().__init__(config(datapath=True, **settings), streams, previous and previous.kernel)
        self.replica = self.book.replica

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, SetRelay):
            self.relays.pop(effect.holder, None)
            self.relays |= {effect.holder: effect.settings} if effect.settings else {}
        super().run_effect(effect)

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

    def plug(self, holder: str, cidr: str, network: str = "weave", **fields: Any) -> Endpoint:
        """Attach an endpoint as the plugin does, and return its description."""
        self.send_request(lambda request: AttachRequested(request, holder, "ethwe", "", (cidr,), True))
        return Endpoint(network, holder, cidr, **{"is_ours": True, "has_relay": True, "netns": "/run/ns", **fields})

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
    def __init__(self, previous: DockerHost | None = None) -> None:
        self.listed: dict[str, dict[str, str]] = {}
        self.addresses: dict[str, tuple[tuple[str, str], ...]] = {}
        super().__init__(previous)
        self.happens(ListingRequested())

    def run_effect(self, effect: Effect) -> None:
        if isinstance(effect, ListContainers):
            self.listed = {ident: labels for ident, labels in self.listed.items() if ident not in effect.removed}
            self.listed |= {item.id: dict(item.labels) for item in effect.updated}
            self.addresses |= {item.name: item.addresses for item in effect.updated}
        super().run_effect(effect)
