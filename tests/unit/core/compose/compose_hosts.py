"""Two connected agents' state machines, on which a test runs the containers of Compose projects."""

import itertools
from dataclasses import dataclass, replace
from typing import Any

from core.containers.description import READY, STOPPED, Description, Endpoint
from core.defaults import ENDPOINT
from core.effects import Effect, Send, ServeNames, SetTimer, StartContainer, StopContainer
from core.events import ContainerGone, ContainerInspected, ContainersListed, LinkUp
from core.ipam.address_range import universe_of
from core.protocol.messages import Message
from core.types import HostPort, LinkId
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import HIGH, ME

RANGE = "10.32.0.0/12"
FLAT = {"weave": "10.32.0", "mine": "10.32.1"}
"""The networks whose names are in the weave domain, with their prefixes. All others span hosts by name."""
STEP_MS = 1_000


class ConnectedHost(DockerHost):
    def __init__(self, **settings: Any) -> None:
        self.unsent: list[Message] = []
        self.timers: dict[str, int | None] = {}
        self.pushed: list[ServeNames] = []
        self.controls: list[StopContainer | StartContainer] = []
        super().__init__(universe=universe_of(RANGE), **settings)
        self.happens(ContainersListed(()))

    def run_effect(self, effect: Effect) -> None:
        match effect:
            case Send():
                self.unsent.append(effect.message)
            case SetTimer():
                self.timers[effect.name] = effect.due_ms
            case ServeNames():
                self.pushed.append(effect)
            case StopContainer() | StartContainer():
                self.controls.append(effect)
        super().run_effect(effect)

    def settle(self) -> None:
        """Reconcile without advancing the clock, which both hosts share."""
        self.process(self.book.fire_timer("reconcile"))

    def tick(self) -> None:
        self.book.advance(STEP_MS)
        for name in list(self.timers):
            if (due_ms := self.timers[name]) is not None and due_ms <= self.book.now_ms:
                self.timers[name] = None
                self.process(self.book.fire_timer(name))


@dataclass
class ComposeContainer:
    host: ConnectedHost
    description: Description
    addresses: dict[str, str]
    """By network."""

    def change(self, **fields: Any) -> None:
        self.description = replace(self.description, **fields)
        self.host.happens(ContainerInspected(self.description))

    def stop(self, **fields: Any) -> None:
        for endpoint in self.description.endpoints:
            if endpoint.is_ours:
                self.host.happens(ContainerGone(endpoint.holder))
        endpoints = tuple(replace(item, holder="", cidr="", netns="") for item in self.description.endpoints)
        self.change(state=STOPPED, endpoints=endpoints, bridges=(), **fields)


class ComposeHosts:
    """The hosts `vps` and `home`."""

    def __init__(self, *, has_data_path: bool = True) -> None:
        self.vps = ConnectedHost(peer=ME, nickname="vps")
        self.home = ConnectedHost(peer=HIGH, nickname="home")
        self._prefixes, self._numbers = dict(FLAT), itertools.count(2)
        # Only a link with a session waits for a transport, and no probe is answered here.
        session = "" if has_data_path else "s"
        self.vps.happens(LinkUp(LinkId(1), True, HostPort("10.0.0.9", 6783), "10.0.0.9", session))
        self.home.happens(LinkUp(LinkId(1), False, HostPort("10.0.0.5", 6783), None, session))
        self.wait(3)

    def run(
        self, host: ConnectedHost, name: str, *networks: str, aliases: tuple[str, ...] = (), **fields: Any
    ) -> ComposeContainer:
        """Start a container. `PROJECT-SERVICE-N` belongs to a project, and `bridge:NAME` is Docker's own network."""
        number = next(self._numbers)
        project, service = name.rsplit("-", 2)[:2] if name.count("-") > 1 else ("", "")
        endpoints, addresses = [], {}
        for index, network in enumerate(networks or (f"{project}_default",)):
            is_bridge, count = network.startswith("bridge:"), len(self._prefixes)
            prefix = self._prefixes.setdefault(network, f"172.18.{count}" if is_bridge else f"10.48.{4 * count}")
            addresses[network], cidr = f"{prefix}.{number}", f"{prefix}.{number}/24"
            if is_bridge:
                endpoints.append(Endpoint(network.removeprefix("bridge:"), cidr=cidr, aliases=(service, *aliases)))
            else:
                holder = f"{ENDPOINT}{number:x}{index}"
                given = (*filter(None, (service,)), *aliases)
                endpoints.append(host.plug(holder, cidr, network, is_named=network not in FLAT, aliases=given))
        is_member = any(item.is_ours for item in endpoints)
        description = Description(f"{number:02x}" * 32, name, READY, is_member, tuple(endpoints), project, service)
        container = ComposeContainer(host, description, addresses)
        bridges = tuple(item.network for item in endpoints if not item.is_ours)
        container.change(**{"bridges": bridges, "namespace": project or "default", **fields})
        return container

    def wait(self, seconds: int = 2) -> None:
        for _ in range(seconds):
            while self.vps.unsent or self.home.unsent:
                for sender, receiver in ((self.vps, self.home), (self.home, self.vps)):
                    if sender.unsent:
                        receiver.process(receiver.book.hears(1, sender.unsent.pop(0)))
            self.vps.tick()
            self.home.tick()

    def disconnect(self, seconds: int = 70) -> None:
        self.wait()
        for host in (self.vps, self.home):
            host.unsent.clear()
            host.process(host.book.link_down(1))
        self.wait(seconds)
