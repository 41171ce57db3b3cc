"""Finds the differences between two observations, and recognises those that the manual lists.

`DOCUMENTED` has one rule for each row of the tables in `SECTION` of `MANUAL`. A rule accepts only the answer that its
row describes.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from tests.docker.versions.comparison.containers import Container, Identity
from tests.docker.versions.comparison.deployment import Projects, network_names, networks_with
from tests.docker.versions.comparison.observation import (
    OTHER_TYPES,
    UNROUTED,
    Answers,
    Containers,
    Question,
    Unreachable,
)

MANUAL = Path(__file__).parents[4] / "docs/how-to/docker.md"
SECTION = "Differences from Docker's own networks"
NXDOMAIN = frozenset({"NXDOMAIN"})


@dataclass(frozen=True, slots=True)
class Difference:
    """A question with two answers."""

    question: Question
    docker: Any
    ours: Any
    projects: Projects = field(repr=False)
    containers: Containers = field(repr=False)
    """The containers on our networks."""

    def __str__(self) -> str:
        kind, asker, subject, aspect = self.question
        docker, ours = (
            sorted(map(str, it)) if isinstance(it, set | frozenset) else it for it in (self.docker, self.ours)
        )
        return f"{kind} {subject} {aspect}".rstrip() + f", asked by {asker}: Docker {docker}, weavenet {ours}"

    @property
    def asker(self) -> Container:
        return self.containers[self.question.asker]

    @property
    def subject(self) -> Container:
        return self.containers[self.question.subject]

    @property
    def own_services(self) -> dict[str, Any]:
        """The services of the asker's project."""
        return self.projects[self.asker.identity.project]["services"]

    def containers_in(self, answer: frozenset[object]) -> list[Container]:
        """Return the containers that an answer names, except those that the asker cannot reach."""
        return [self.containers[item] for item in answer if isinstance(item, Identity)]

    def is_only_remote(self) -> bool:
        """Return whether Docker resolves the name to containers that are all on other hosts, and we to none."""
        targets = self.containers_in(self.docker)
        is_remote = bool(targets) and all(target.host is not self.asker.host for target in targets)
        return is_remote and not self.containers_in(self.ours)


class Rule(NamedTuple):
    """One kind of difference."""

    kind: str
    """The kind of the questions that it concerns."""
    matches: Callable[[Difference], bool]
    only: tuple[str, ...] = ()
    """The Docker, the layout, or both, to which it is limited."""


def differences(docker: Answers, ours: Answers, projects: Projects, containers: Containers) -> Iterator[Difference]:
    """Yield the differences, except those that follow from another: a container that is not listed has no ports."""
    for question, answer in ours.items():
        cause = question._replace(kind="A")
        if question.kind in OTHER_TYPES and docker[cause] != ours[cause]:
            continue
        # A listed container that does not run is in only one of the observations.
        expected = docker.get(question, False if question.aspect == "listed" else answer)
        if answer != expected:
            yield Difference(question, expected, answer, projects, containers)


def manual_rows() -> list[str]:
    """Return the first cell of each row of the manual's tables."""
    section = MANUAL.read_text().partition(f"\n## {SECTION}\n")[2].partition("\n## ")[0]
    rows = [line.split("|")[1].strip() for line in section.splitlines() if line.startswith("| ")]
    return [row for row in rows if row != "Subject"]


def _reaches_another_project(it: Difference) -> bool:
    is_foreign = it.asker.identity.project != it.subject.identity.project
    return it.ours and is_foreign and "weave" in it.subject.addresses and _is_on_weave(it.asker)


def _is_on_weave(container: Container) -> bool:
    return container.is_sidecar or "weave" in container.addresses


def _resolves_to_strangers(it: Difference) -> bool:
    targets = it.containers_in(it.ours)
    is_foreign = all(target.identity.project != it.asker.identity.project for target in targets)
    return len(targets) == len(it.ours) and is_foreign and not it.containers_in(it.docker)


def _is_foreign_name(it: Difference) -> bool:
    return _resolves_to_strangers(it) and it.question.subject not in it.own_services


def _is_service_without_containers(it: Difference) -> bool:
    service = it.own_services.get(it.question.subject)
    return (
        bool(service) and (service.get("x-state") == "removed" or not service["scale"]) and _resolves_to_strangers(it)
    )


def _is_name_in_additional_network(it: Difference) -> bool:
    is_unreachable = all(isinstance(item, Unreachable) for item in it.ours)
    return it.docker == NXDOMAIN and is_unreachable and _is_on_weave(it.asker)


def _is_name_of_local_replica(it: Difference) -> bool:
    if it.question.aspect != "name" or len(it.ours) != 1:
        return False
    return any(other.name == it.subject.name and other.host is it.asker.host for other in it.containers_in(it.ours))


def _omits_unhealthy(it: Difference) -> bool:
    unhealthy = {
        container.identity
        for container in it.containers_in(it.docker)
        if (container.details["State"].get("Health") or {}).get("Status") == "unhealthy"
    }
    return it.ours == it.docker - unhealthy


def _is_qualified_by_network(it: Difference) -> bool:
    names = network_names(it.projects, it.asker.identity.project)
    network = str(it.question.subject).partition(".")[2]
    if network == names["default"]:
        return it.ours == NXDOMAIN
    local = {target.identity for target in it.containers_in(it.docker) if target.host is it.asker.host}
    return network in names.values() and it.ours == (local or NXDOMAIN)


def _is_id_beside_hostname(it: Difference) -> bool:
    return (
        it.question.aspect == "short ID" and it.is_only_remote() and it.subject.hostname not in it.subject.details["Id"]
    )


def _has_other_reverse_name(it: Difference) -> bool:
    if it.subject.host is it.asker.host:
        default = network_names(it.projects, it.subject.identity.project)["default"]
        return it.ours == {name.replace(f".{default}.", ".weave.") for name in it.docker}
    return it.ours <= {"NAME.weave.local.", f"{it.subject.hostname}.weave.local."}


def _uses_gateway_bridge(it: Difference) -> bool:
    """On an internal network, old versions of Docker add a route that their firewall blocks, and we add none."""
    is_internal = it.asker.is_internal(it.projects)
    return isinstance(it.docker, Identity) and isinstance(it.ours, str) and (it.ours == UNROUTED) == is_internal


def _omits_bridges(it: Difference) -> bool:
    if it.question.aspect != "networks":
        return False
    return it.ours == {row for row in it.docker if row[0] not in networks_with(it.projects, row[1].project, "x-local")}


def _is_listed_under_weave(it: Difference) -> bool:
    """Bridges are left out, and the only network of ours, or the default network, is named `weave`."""
    if it.question.aspect != "networks":
        return False
    expected = set()
    for name, owner, _ in it.docker:
        names = network_names(it.projects, owner.project)
        bridges = networks_with(it.projects, owner.project, "x-local")
        actual = "weave" if name == names["default"] else name
        if name not in bridges:
            expected.add((actual, owner, actual))
    return it.ours == (expected if len(expected) > 1 else {("weave", *entry[1:]) for entry in expected})


def _is_not_shared(it: Difference) -> bool:
    if it.question.aspect != "listed" or it.ours or it.subject.is_sidecar:
        return False
    networks = it.subject.details["NetworkSettings"]["Networks"]
    local = ["host", "none", "bridge", *networks_with(it.projects, it.subject.identity.project, "x-local")]
    return all(name in local for name in networks) or not any(key.startswith("traefik.") for key in it.subject.labels)


DOCUMENTED = {
    "Unhealthy containers": Rule("A", _omits_unhealthy),
    "Container names of replicas": Rule("A", _is_name_of_local_replica),
    "The default route": Rule("route", _uses_gateway_bridge),
    "Listed containers": Rule("listing", _is_not_shared),
    "Listed networks": Rule("listing", _omits_bridges, ("weavenet",)),
    "Listed labels and ports": Rule(
        "listing", lambda it: it.question.aspect in ("other labels", "published ports") and not it.ours
    ),
    "Listed health": Rule(
        "listing", lambda it: (it.question.aspect, it.docker, it.ours) == ("health", None, "healthy")
    ),
    "Containers of other projects": Rule("reach", _reaches_another_project, ("weave",)),
    "Names of other projects": Rule("A", _is_foreign_name, ("weave",)),
    "A service without containers": Rule("A", _is_service_without_containers, ("weave",)),
    "Names on additional networks": Rule("A", _is_name_in_additional_network, ("weave",)),
    "`NAME.NETWORK`": Rule("A", _is_qualified_by_network, ("weave",)),
    "The short ID of a container with a `hostname`": Rule("A", _is_id_beside_hostname, ("weave",)),
    "Reverse lookups": Rule("PTR", _has_other_reverse_name, ("weave",)),
    "Listed network names": Rule("listing", _is_listed_under_weave, ("weave",)),
}
