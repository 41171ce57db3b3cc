"""Tests which Docker containers a host publishes, and how lookups, `weave ls` and `weave why` use their state."""

import pytest

from core.containers.description import STARTING, STOPPED, UNHEALTHY, Endpoint, Hostname
from core.events import (
    AttachRequested,
    Claim,
    ContainerGone,
    ContainersListed,
    ContainerStarted,
    NameAdd,
    NameLookup,
    SetWorkload,
)
from core.types import Instant
from core.views.hosts import hosts
from tests.unit.core.containers.docker_host import DockerHost

WEB = "web.weave.local."


@pytest.fixture
def host() -> DockerHost:
    return DockerHost()


def test_lookup_returns_the_ready_containers_or_else_all(host: DockerHost) -> None:
    for name in "ab":
        host.describe(name, STARTING)
    a, b = (host.attach(name, name, "web") for name in "ab")
    assert host.command(NameLookup("web")).split() == [a, b]
    assert host.command(NameLookup("web", only_ready=True)) == ""
    assert "served, because no container with this name is ready: its container is starting" in host.why("web")
    host.describe("b")
    assert [host.command(NameLookup(name)) for name in ("web", "a")] == [b, a]
    assert host.command(NameLookup("web", only_ready=True)) == b
    assert host.why("web").startswith(f"{WEB} resolves to {b}; 1 withheld")
    assert "Docker's container name-a is starting" in host.why("name-a")
    (me,) = hosts(host.replica.describe(Instant(0, 0)), host.replica.facts)
    assert [container["State"] for container in me["Containers"]] == ["starting", "ready"]


def test_name_that_was_also_added_manually_ignores_the_state(host: DockerHost) -> None:
    host.describe("a", UNHEALTHY)
    a, b = (host.attach(name, "web") for name in "ab")
    host.command(NameAdd("", "web", (a,)))
    assert host.command(NameLookup("web")).split() == [a, b]


def test_container_that_is_not_on_the_network_is_published_only_while_it_is_attached(host: DockerHost) -> None:
    host.describe("a", service="web")
    assert host.record("a") is None
    host.attach("a")
    assert host.record("a").holders == ("a",)
    host.happens(ContainerGone("a"))
    assert host.record("a") is None


def test_late_description_of_the_previous_run_keeps_the_new_endpoint(host: DockerHost) -> None:
    endpoint = host.plug("endpoint-1", "10.32.0.7/24", aliases=("web",))
    host.happens(ContainerStarted("a"))
    host.describe("a", STARTING, is_member=True, project="shop", endpoints=(endpoint,))
    host.describe("a", STOPPED, is_member=True, project="shop", endpoints=(Endpoint("weave", is_ours=True),))
    assert host.relays["endpoint-1"].netns == "/run/ns"
    assert [answer.project for answer in host.replica.zone.answers(WEB).hosts] == ["shop"]


def test_why_does_not_report_the_lease_of_a_plugin_endpoint_as_a_conflict(host: DockerHost) -> None:
    host.command(Claim("docker-1", "10.32.0.7/24"))
    host.send_request(lambda request: AttachRequested(request, "endpoint-1", "ethwe", "", ("10.32.0.7/24",), True))
    assert host.why("10.32.0.7").startswith("10.32.0.7 is held by endpoint-1 on me\n")


def test_container_that_docker_no_longer_lists_is_deleted(host: DockerHost) -> None:
    for name in "ab":
        host.describe(name, STOPPED, is_member=True, project=name, service="web")
    host.happens(ContainersListed(("b",)))
    assert host.replica.zone.answers(WEB).reserved_by == ("b",)


def test_container_without_a_fact_has_the_project_of_its_policy_labels(host: DockerHost) -> None:
    host.attach("a", "web")
    host.command(SetWorkload("a", "shop", "a", "a", ("com.docker.compose.project=shop",)))
    assert [(answer.project, answer.is_ready) for answer in host.replica.zone.answers(WEB).hosts] == [("shop", True)]


def test_containers_give_up_their_room_to_names_and_return_when_it_is_free(host: DockerHost) -> None:
    def fill(on: DockerHost) -> int:
        texts = tuple(f"{number:250}" for number in range(32))
        return next(count for count in range(200) if on.command(NameAdd("x", f"n{count}", (), texts=texts)))

    endpoint = Endpoint("weave", is_ours=True, aliases=tuple(f"{number:061}" for number in range(100)))
    for number in range(120):
        host.describe(
            f"c{number}", STOPPED, is_member=True, endpoints=(endpoint,), hostname=Hostname(domain="g.weave.local")
        )
    left_out = len(host.replica.inventory.left_out)
    assert 0 < left_out < 60
    assert fill(host) == fill(DockerHost())
    assert len(host.replica.inventory.left_out) == 120
    host.happens(ContainerGone("x"))
    host.command(NameLookup("web"))
    assert len(host.replica.inventory.left_out) == left_out


def test_running_container_claims_the_services_that_it_depends_on(host: DockerHost) -> None:
    host.describe("a", is_member=True, project="shop", service="app", depends_on=("Web",))
    assert host.replica.zone.answers(WEB) is None
    host.attach("a")
    assert (host.replica.zone.answers(WEB).needed_by, host.replica.zone.answers(WEB).reserved_by) == (("shop",), ())
    host.happens(ContainerGone("a"))
    assert host.replica.zone.answers(WEB) is None


def test_lookup_can_be_limited_to_a_project(host: DockerHost) -> None:
    host.describe("a", project="blog")
    a = host.attach("a", "web")
    assert [host.command(NameLookup("web", project=project)) for project in ("blog", "shop")] == [a, ""]


@pytest.mark.parametrize("networks", [["weave"], ["mine"], ["mine", "weave"]])
def test_container_is_listed_with_the_names_of_its_docker_networks(host: DockerHost, networks: list[str]) -> None:
    endpoints = (host.plug(f"endpoint-{n}", f"10.32.0.{n}/24", name) for n, name in enumerate(networks, 1))
    host.describe("a", is_member=True, endpoints=tuple(endpoints))
    (me,) = hosts(host.replica.describe(Instant(0, 0)), host.replica.facts)
    assert me["Containers"][0]["Networks"] == networks
