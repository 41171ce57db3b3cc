"""Tests when `weave compose-up --wait` takes a service for ready."""

from datetime import datetime

import pytest

from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose.project import COMPLETED
from adapters.tools.compose.readiness import Progress, verdict_of
from tests.unit.adapters.tools.compose.situations import container, shop

NOW = datetime.fromisoformat("2026-01-01T12:00:30Z")
ALWAYS = {"HostConfig": {"RestartPolicy": {"Name": "always"}}}


def running(for_s: int, health: str = "", **more: object) -> DockerContainer:
    started = f"2026-01-01T12:00:{29 - for_s:02}.999999999Z"
    state = {"Status": "running", "Running": True, "StartedAt": started, "Health": {"Status": health}}
    return container("db", State=state, **more)


def exited(status: int, **more: object) -> DockerContainer:
    return container("db", State={"Status": "exited", "ExitCode": status}, **more)


@pytest.mark.parametrize(
    ("found", "progress"),
    [
        (running(10), Progress.DONE),
        (running(9), Progress.PENDING),
        (running(3, RestartCount=4), Progress.PENDING),
        (running(11, RestartCount=1), Progress.DONE),
        (running(1, "healthy"), Progress.DONE),
        (running(20, "starting"), Progress.PENDING),
        (running(20, "unhealthy"), Progress.PENDING),
        (container("db", State={"Running": True, "Restarting": True}), Progress.PENDING),
        (container("db", State={"Running": True, "Paused": True}), Progress.PENDING),
        (exited(0), Progress.DONE),
        (exited(0, **ALWAYS), Progress.FAILED),
        (exited(3), Progress.FAILED),
        (container("db", State={"Status": "created"}), Progress.FAILED),
        (container("web"), Progress.FAILED),
    ],
)
def test_a_service_is_ready_once_it_is_healthy_stable_or_completed(found: DockerContainer, progress: Progress) -> None:
    assert verdict_of(shop(), "db", [found], NOW).progress is progress


def test_a_job_that_others_wait_for_must_complete() -> None:
    project = shop(web={"depends_on": {"db": {"condition": COMPLETED}}})
    assert verdict_of(project, "db", [running(20)], NOW) == (Progress.PENDING, "has not completed")
    assert verdict_of(project, "db", [exited(0)], NOW).progress is Progress.DONE


def test_the_worst_replica_decides() -> None:
    verdict = verdict_of(shop(db={"scale": 3}), "db", [running(20), exited(3), running(1)], NOW)
    assert verdict == (Progress.FAILED, "has exited with status 3")


def test_a_service_without_replicas_is_not_waited_for() -> None:
    assert verdict_of(shop(db={"scale": 0}), "db", [], NOW).progress is Progress.DONE


def test_one_ready_replica_is_not_enough() -> None:
    project = shop(db={"scale": 2})
    assert verdict_of(project, "db", [running(20), running(1)], NOW).progress is Progress.PENDING
    assert verdict_of(project, "db", [running(20)], NOW).progress is Progress.FAILED
