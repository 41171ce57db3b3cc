"""Tests containers that are removed, refused or beyond a limit."""

import pytest

from core.containers import registration, tracker
from core.containers.description import READY, STOPPED, Description, Hostname
from core.containers.names import dns_names
from core.effects import EmitLog
from core.events import ContainerInspected, ContainerMissing, ContainerSignalled, ContainerStarted, Event
from core.policy.workloads import TEXT_SIZE_MAX, workload_of
from core.types import Instant
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import ME, of


@pytest.mark.parametrize("event", [ContainerSignalled("b", 15), ContainerStarted("b")])
def test_container_beyond_the_limit_displaces_no_other(monkeypatch: pytest.MonkeyPatch, event: Event) -> None:
    monkeypatch.setattr(tracker, "CONTAINERS_MAX", 1)
    host = DockerHost()
    host.attach("a")
    host.describe("a")
    host.happens(event)
    host.describe("a")
    assert host.record("a").state == READY


def problems(host: DockerHost) -> list[str]:
    return [problem.kind for problem in host.replica.describe(Instant(0, 0)).problems]


def test_stopped_jobs_make_room_for_a_new_container(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tracker, "CONTAINERS_MAX", 4)
    host = DockerHost()
    host.describe("service", STOPPED, is_member=True, project="shop", service="db")
    for job in "abcdef":
        host.describe(job, STOPPED, is_member=True)
    host.describe("new", endpoints=(host.plug("endpoint-1", "10.32.0.7/24"),), namespace="default")
    assert workload_of(host.replica.facts, ME, "endpoint-1") is not None
    assert host.record("service").reserved
    assert problems(host) == ["container-limit"]
    for job in "abcdef":
        host.happens(ContainerMissing(job))
    assert problems(host) == []


def test_hold_down_may_end_after_its_container_was_removed() -> None:
    host = DockerHost()
    host.describe("a")
    host.happens(ContainerMissing("a"))
    assert host.book.fire_timer(f"{tracker.TIMER}a") == []


def test_labels_beyond_the_limit_are_not_published_and_are_logged_once() -> None:
    host, labels = DockerHost(), ("app=" + "x" * TEXT_SIZE_MAX,)
    endpoints = (host.plug("endpoint-1", "10.32.0.7/24"),)
    description = Description("a", "web", READY, True, endpoints, namespace="shop", policy_labels=labels)
    assert len(of(host.book.happens(ContainerInspected(description)), EmitLog)) == 1
    assert not of(host.book.fire_timer(registration.TIMER), EmitLog)
    assert workload_of(host.replica.facts, ME, "endpoint-1") is None
    assert problems(host) == ["container-unregistered"]
    host.happens(ContainerMissing("a"))
    assert problems(host) == []


def test_running_service_counts_as_stopped_until_it_is_attached() -> None:
    host = DockerHost()
    host.describe("a", is_member=True, project="shop", service="db")
    assert host.record("a").state == STOPPED
    host.attach("a")
    assert host.record("a").state == READY


@pytest.mark.parametrize("is_from_host", [False, True])
def test_generated_hostname_is_registered_unless_it_is_the_hosts(is_from_host: bool) -> None:
    container = Description("a", "web", READY, hostname=Hostname("0123456789ab", is_from_host=is_from_host))
    assert ("0123456789ab.weave.local." in dns_names(container, "weave.local.")) != is_from_host
