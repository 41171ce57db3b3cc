"""Tests how the readiness of containers follows Docker's descriptions and signals."""

from typing import Any

import pytest

from core.containers import tracker
from core.containers.description import READY, STOPPED, STOPPING, UNHEALTHY, UNKNOWN
from core.containers.tracker import STOP_TIMER
from core.effects import SetTimer
from core.events import ContainerSignalled, ContainersListed, ContainerStarted, Event
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.playbook import of


def running(state: str = READY, **fields: Any) -> DockerHost:
    host = DockerHost()
    host.attach("a")
    host.describe("a", state, **{"stop_signal": 15, **fields})
    return host


@pytest.mark.parametrize(
    ("state", "fields", "signal", "expected"),
    [
        (READY, {}, 1, READY),
        (READY, {}, 15, STOPPING),
        (READY, {"stop_signal": 3}, 15, READY),
        (READY, {"stop_signal": 3}, 3, STOPPING),
        (UNHEALTHY, {}, 1, UNHEALTHY),
        (UNHEALTHY, {"ignores_health": True}, 15, READY),
    ],
)
def test_stop_signal_counts_without_a_new_description(state: str, fields: Any, signal: int, expected: str) -> None:
    host = running(state, **fields)
    host.happens(ContainerSignalled("a", signal))
    assert host.record("a").state == expected


@pytest.mark.parametrize("reset", [ContainerStarted("a"), ContainersListed(("a",))])
def test_stop_signal_counts_from_before_the_first_description_until_the_next_run(reset: Event) -> None:
    host = DockerHost()
    host.attach("a")
    host.happens(ContainerSignalled("a", 15))
    for _ in range(2):
        host.describe("a", stop_signal=15)
        assert host.record("a").state == STOPPING
    host.happens(reset)
    host.describe("a", stop_signal=15)
    assert host.record("a").state == READY


def test_container_that_survives_is_ready_a_minute_after_the_timeout_of_its_last_stop_signal() -> None:
    host = running(stop_timeout_s=30)
    for _ in range(2):
        host.book.advance(5_000)
        timers = of(host.book.happens(ContainerSignalled("a", 15)), SetTimer)
        assert SetTimer(f"{STOP_TIMER}a", host.book.now_ms + 90_000) in timers
    host.process(host.book.fire_timer(f"{STOP_TIMER}a"))
    assert host.record("a").state == READY


def test_container_without_a_stop_timeout_stays_out() -> None:
    effects = running(stop_timeout_s=-1).book.happens(ContainerSignalled("a", 15))
    assert f"{STOP_TIMER}a" not in [timer.name for timer in of(effects, SetTimer)]


def test_description_from_files_changes_no_fact() -> None:
    host = running(UNHEALTHY)
    for agent in (host, DockerHost(host)):
        agent.describe("a", UNKNOWN)
        assert agent.record("a").state == UNHEALTHY


def test_stopped_containers_on_other_networks_leave_room_for_ours(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tracker, "CONTAINERS_MAX", 4)
    host = DockerHost()
    for name in "bcde":
        host.describe(name, STOPPED)
    host.attach("a")
    host.describe("a")
    assert host.record("a") is not None
