"""Tests the report of DNS names that several Compose projects share."""

from core.events import NameAdd, SetWorkload
from core.types import Instant
from core.views.problem_list import all_problems
from core.views.shared_dns_names import PROJECT, shared_names
from tests.unit.core.containers.docker_host import DockerHost

WEB = "web.weave.local."


def shared_by(host: DockerHost, *projects: str) -> dict[str, list[str]]:
    """Put the containers `c0`, `c1` and so on into these projects, and return the shared names."""
    for number, project in enumerate(projects):
        ident = f"c{number}"
        host.command(SetWorkload(ident, "default", ident, ident, (f"{PROJECT}{project}",)))
    return shared_names(host.replica.describe(Instant(0, 0)), host.replica.facts)


def test_name_is_reported_only_if_its_containers_belong_to_different_projects() -> None:
    host = DockerHost()
    host.attach("c0", WEB)
    host.attach("c1", WEB.upper())
    assert shared_by(host, "shop", "shop") == {}
    assert shared_by(host, "shop", "blog") == {WEB: ["blog", "shop"]}
    problems = all_problems(host.replica.describe(Instant(0, 0)), host.replica.facts)
    message = "web.weave.local resolves to containers of several Compose projects: blog, shop"
    assert message in [problem.result for problem in problems]


def test_name_that_was_added_manually_is_shared_on_purpose() -> None:
    host = DockerHost()
    host.attach("c0", WEB)
    assert host.command(NameAdd("c1", WEB, (host.attach("c1"),))) == ""
    assert shared_by(host, "shop", "blog") == {}
