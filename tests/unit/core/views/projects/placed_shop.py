"""The project `shop` on two connected agents: `db` is placed at home, and `web` on the server."""

import random
from typing import Any

from core.containers.description import Declaration
from core.dns.queriers import Querier, RelayClient
from core.dns.served_names import ServedNames
from core.events import ContainerMissing, ContainerSignalled, ProjectsDeclared
from core.types import Address, Instant, address_text
from core.views.past_status import Past
from core.views.problem_list import all_problems
from core.views.projects.types import ComposeProject
from core.views.projects.view import problems_by_project, project_view
from core.views.why.evidence import LiveState
from core.views.why.explain import explain
from tests.unit.core.compose.compose_hosts import ComposeContainer, ComposeHosts, ConnectedHost

PLACEMENT = "home=db vps=web"
SIGTERM = 15


def declaration(host: str, words: str = PLACEMENT, **fields: Any) -> Declaration:
    pairs = (word.split("=") for word in words.split())
    placement = sorted(f"{service} {name}" for name, services in pairs for service in services.split(",") if service)
    defaults = {"with_data": ("db",), "networks": ("shop_default",), "file": "compose.yaml", "digest": "1234"}
    return Declaration("shop", host, tuple(words.split()), tuple(placement), **(defaults | fields))


class PlacedShop(ComposeHosts):
    def declare(self, *hosts: ConnectedHost, words: str = PLACEMENT, **fields: Any) -> None:
        for host in hosts or (self.vps, self.home):
            host.happens(ProjectsDeclared((declaration(host.replica.config.nickname, words, **fields),)))

    def start(self, host: ConnectedHost, service: str, *networks: str, **fields: Any) -> ComposeContainer:
        return self.run(host, f"shop-{service}-1", *networks, exit_code=0, stop_signal=SIGTERM, **fields)

    def whole(self, **fields: Any) -> tuple[ComposeContainer, ComposeContainer]:
        self.declare(**fields)
        return self.start(self.home, "db"), self.start(self.vps, "web")

    def stop(self, container: ComposeContainer) -> None:
        container.host.happens(ContainerSignalled(container.description.id, SIGTERM))
        container.stop(exit_code=1)

    def remove(self, container: ComposeContainer) -> None:
        if container.description.state != "stopped":
            self.stop(container)
        container.host.happens(ContainerMissing(container.description.id))

    def project(self, host: ConnectedHost | None = None) -> ComposeProject | None:
        self.wait()
        replica = (host or self.vps).replica
        return project_view(replica.describe(Instant(0, 0)), replica.facts).by_name.get("shop")

    def problems(self, host: ConnectedHost | None = None) -> dict[str, str]:
        """Return the texts of the project's problems, or of all if it has no containers, by kind."""
        self.wait()
        replica = (host or self.vps).replica
        status = replica.describe(Instant(0, 0))
        problems = all_problems(status, replica.facts)
        by_project = problems_by_project(project_view(status, replica.facts), problems, replica.config.peer)
        texts: dict[str, str] = {}
        for problem in by_project.get("shop", problems):
            texts[problem.kind] = texts.get(problem.kind, "") + problem.text
        return texts

    def verdict(self) -> tuple[list[str], list[str]]:
        """Return the failing services and the kinds of problems, on which both hosts must agree."""
        one, other = ((sorted(self.project(it).failures), sorted(self.problems(it))) for it in (self.vps, self.home))
        assert one == other
        return one

    def why(self, what: str) -> list[str]:
        self.wait()
        store = self.vps.replica.store
        past = Past(self.vps.replica.config, [store.delta_for(it, 0) for it in store.origins()], 0, random.Random(1))
        explanation = explain(what, past, (), agent=LiveState(snapshot=self.vps.replica.snapshot(Instant(0, 0))))
        return [explanation.headline, *(step.text for step in explanation.steps)]

    def resolve(self, client: ComposeContainer, name: str) -> list[str]:
        host = client.host
        clients = [RelayClient.of(settings) for settings in host.relays.values()]
        querier = Querier(next(it for it in clients if it.name == client.description.name))
        resolution = ServedNames(host.replica.config, host.replica.zone.served, clients).resolve(name, querier)
        return [address_text(Address(int.from_bytes(member.address))) for member in resolution.members]
