"""The Compose project `shop` on two hosts, and policies for it."""

from dataclasses import replace
from typing import Any

from core.containers.description import READY, Description, Endpoint
from core.defaults import COMPOSE_SERVICE
from core.events import ContainerInspected, PolicySet
from core.types import Instant
from core.views.policy_report.report import PolicyReport, policy_report
from core.views.snapshot import Snapshot
from tests.unit.core.compose.compose_hosts import ComposeContainer, ComposeHosts, ConnectedHost
from tests.unit.core.policy.policy_host import policy

GATEWAY = Endpoint("docker_gwbridge", has_gateway=True, is_bridge=True)


class Shop(ComposeHosts):
    """`web` on vps depends on `db` on home, which publishes its port. Reports are made on vps."""

    def __init__(self) -> None:
        super().__init__()
        self.db = self.service(self.home, "db", exposed=("5432/tcp",), published=("0.0.0.0 5432 5432/tcp",))
        self.web = self.service(self.vps, "web", depends_on=("db",))

    def service(
        self, host: ConnectedHost, name: str, *networks: str, number: int = 1, **fields: Any
    ) -> ComposeContainer:
        labels = (f"{COMPOSE_SERVICE}={name}",)
        container = self.run(
            host, f"shop-{name}-{number}", *networks, policy_labels=labels, exit_code=0, has_own_network=True
        )
        endpoints = (replace(item, is_bridge=not item.is_ours) for item in container.description.endpoints)
        container.change(endpoints=(*endpoints, GATEWAY), **fields)
        return container

    def with_network_mode(self, host: ConnectedHost, name: str, **fields: Any) -> None:
        description = Description(name, f"shop-{name}-1", READY, project="shop", service=name, bridges=(), exit_code=0)
        host.happens(ContainerInspected(replace(description, **fields)))

    def apply(self, *documents: str) -> None:
        self.vps.command(PolicySet(documents, "anna"))

    def snapshot(self) -> Snapshot:
        self.wait()
        return self.vps.replica.snapshot(Instant(self.vps.book.now_ms, 0))

    def report(self, *documents: str) -> PolicyReport:
        return policy_report(self.snapshot(), documents)


def service(name: str) -> dict[str, object]:
    return {"podSelector": {"matchLabels": {COMPOSE_SERVICE: name}}}


def block(cidr: str, *excepts: str) -> dict[str, object]:
    return {"ipBlock": {"cidr": cidr, "except": excepts}}


def protecting(selected: str, *ingress: object, name: str = "", **spec: object) -> str:
    """Return a policy for one service."""
    return policy(name or selected, {**service(selected), "ingress": ingress, **spec}, "shop")


def section(report: PolicyReport, title: str) -> list[str]:
    """Return the indented lines under a title."""
    sections: dict[str, list[str]] = {}
    lines: list[str] = []
    for line in report.lines:
        if line.startswith(" "):
            lines.append(line.strip())
        else:
            lines = sections[line] = []
    return sections.get(title, [])


def changes(report: PolicyReport) -> tuple[list[str], list[str]]:
    return section(report, "The file cuts:"), section(report, "The file opens:")
