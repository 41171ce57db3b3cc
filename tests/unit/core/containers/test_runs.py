"""Tests how an agent tells finished jobs from stopped servers, and crash loops from single restarts."""

from typing import Any

import pytest

from core.containers.description import READY, STOPPED
from core.containers.tracker import RESTART_TIMER, STOP_TIMER
from core.events import ContainerSignalled, ContainersListed, ContainerStarted
from core.health.problems import Problem
from core.types import Instant
from core.views.hosts import projects
from core.views.problem_list import all_problems
from tests.unit.core.containers.docker_host import DockerHost

SERVICE: dict[str, Any] = {"is_member": True, "project": "shop", "service": "db", "stop_signal": 15}


def state(host: DockerHost) -> str:
    (service,) = projects(host.replica.describe(Instant(0, 0)), host.replica.facts)
    return service["Containers"][0]["State"]


def is_reported(host: DockerHost) -> bool:
    problems = all_problems(host.replica.describe(Instant(0, 0)), host.replica.facts)
    return (Problem.CONTAINER_CRASH_LOOP, "look") in [(item.kind, item.verdict) for item in problems]


@pytest.mark.parametrize(("signal", "expected"), [(1, "completed"), (15, "stopped")])
def test_exit_without_a_stop_signal_completes_a_job_for_good(signal: int, expected: str) -> None:
    host = DockerHost()
    host.describe("a", **SERVICE)
    host.happens(ContainerSignalled("a", signal))
    host.describe("a", STOPPED, has_exited_cleanly=True, **SERVICE)
    if signal == 15:
        host.process(host.book.fire_timer(STOP_TIMER + "a"))
    for agent in (host, DockerHost(host)):
        assert state(agent) == expected
        agent.happens(ContainersListed(("a",)))
        agent.describe("a", STOPPED, has_exited_cleanly=True, **SERVICE)
        assert state(agent) == expected


def test_job_that_was_never_seen_running_is_completed_until_it_fails() -> None:
    host = DockerHost()
    for is_clean, expected in ((True, "completed"), (False, "stopped")):
        host.happens(ContainerStarted("a"))
        host.describe("a", STOPPED, has_exited_cleanly=is_clean, **SERVICE)
        assert state(host) == expected


def test_job_in_the_network_namespace_of_a_member_is_completed() -> None:
    host = DockerHost()
    host.describe("owner", is_member=True)
    host.happens(ContainerStarted("a"))
    host.describe("a", STOPPED, has_exited_cleanly=True, network_owner="owner", project="shop", service="init")
    assert state(host) == state(DockerHost(host)) == "completed"


def test_server_that_exited_while_events_were_missed_is_stopped() -> None:
    host = DockerHost()
    host.describe("a", **SERVICE)
    host.happens(ContainersListed(("a",)))
    host.describe("a", STOPPED, has_exited_cleanly=True, **SERVICE)
    assert state(host) == "stopped"


@pytest.mark.parametrize("fields", [SERVICE, {"is_member": True}])
def test_crash_loop_lasts_from_the_third_restart_until_a_long_run(fields: dict[str, Any]) -> None:
    host = DockerHost()
    host.describe("a", restart_count=20, **fields)
    for count in (21, 22, 23):
        assert not is_reported(host)
        host.describe("a", STOPPED, is_restarting=True, restart_count=count, **fields)
    assert is_reported(host)
    host.describe("a", restart_count=23, **fields)
    host.attach("a")
    assert is_reported(host)
    host.process(host.book.fire_timer(RESTART_TIMER + "a"))
    assert not is_reported(host)


@pytest.mark.parametrize(("after", "count"), [(STOPPED, 7), (READY, 0)])
def test_manual_stop_or_restart_ends_a_crash_loop(after: str, count: int) -> None:
    host = DockerHost()
    host.describe("a", STOPPED, is_restarting=True, restart_count=7, **SERVICE)
    assert state(host) == "restarting"
    host.describe("a", after, restart_count=count, **SERVICE)
    assert not is_reported(host)


def test_job_that_0_9_0_has_published_as_stopped_is_completed_after_the_upgrade() -> None:
    host = DockerHost(version="0.9.0")
    host.describe("a", STOPPED, has_exited_cleanly=True, **SERVICE)
    assert state(host) == "stopped"
    upgraded = DockerHost(host)
    upgraded.happens(ContainersListed(("a",)))
    upgraded.describe("a", STOPPED, has_exited_cleanly=True, **SERVICE)
    assert state(upgraded) == "completed"


@pytest.mark.parametrize(
    ("is_watched", "signal", "exit_code", "has_crashed"),
    [(True, 15, 1, False), (True, 9, 137, False), (True, 0, 137, True), (False, 0, 143, False), (False, 0, 255, True)],
)
def test_an_exit_is_a_crash_unless_docker_was_told_to_stop_it(
    is_watched: bool, signal: int, exit_code: int, has_crashed: bool
) -> None:
    host = DockerHost()
    if is_watched:
        host.describe("a", exit_code=0, **SERVICE)
    if signal:
        host.happens(ContainerSignalled("a", signal))
    host.describe("a", STOPPED, exit_code=exit_code, **SERVICE)
    for agent in (host, DockerHost(host)):
        agent.happens(ContainersListed(("a",)))
        agent.describe("a", STOPPED, exit_code=exit_code, **SERVICE)
        assert (agent.record("a").exit_code, agent.record("a").has_crashed) == (exit_code, has_crashed)
