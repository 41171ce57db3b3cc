"""Tests how the Docker proxy and the Docker plugin report to their agent and follow its commands."""

import asyncio
import contextlib
import os
import socket
from pathlib import Path

import pytest

from adapters.agent.children.docker_process import DockerProcess
from adapters.agent.children.handover import PROXY, PersistentProcess
from adapters.shared import jobs
from adapters.shared.children.asyncio_service import HelperService, first_of
from adapters.shared.children.control_socket import Setup
from adapters.shared.jobs import JobFailures, report_failure
from core.health.diagnostic import alarm
from core.health.problems import Problem
from tests.support.problems import problem_text
from tests.unit.adapters.shared.failing_jobs import run, until


def test_alarm_of_a_helper_process_reaches_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(_: JobFailures) -> None:
        part = DockerProcess(PersistentProcess(PROXY, (), tmp_path, alone_s=1), "the Docker proxy", print)
        following = asyncio.create_task(part._follow(agent))
        service = HelperService(helper, Setup(str(tmp_path / "proxy"), "", 60), dict)
        service.report_job_failures(print)
        report_failure("watching Docker", KeyError("Id"), 0.2)
        service.begin()
        await until(lambda: problem_text(part))
        assert problem_text(part).startswith("in the Docker proxy, watching Docker failed unexpectedly: KeyError")
        await until(lambda: not problem_text(part))
        service.set_problems([alarm(Problem.DOCKER_IPAM, "two\nlines")])
        await until(lambda: problem_text(part) == "in the Docker proxy, two lines")
        assert [problem.kind for problem in part.problems()] == ["docker-ipam"]
        following.cancel()
        service.close()

    monkeypatch.setattr(jobs, "RECOVERY_S", 1.0)
    agent, helper = socket.socketpair()
    with agent, helper:
        run(test)


@pytest.mark.parametrize(("command", "has_successor"), [(b"leave\n", True), (b"end\n", False)])
def test_helper_has_a_successor_after_leave_but_not_after_end(
    tmp_path: Path, command: bytes, has_successor: bool
) -> None:
    async def test(_: JobFailures) -> None:
        with contextlib.closing(HelperService(helper, Setup(str(tmp_path / "proxy"), "", 60), dict)) as service:
            client.connect(str(tmp_path / f"proxy-{os.getpid()}.sock"))
            client.send(command)
            await service.leaving.wait()
            assert service.has_successor == has_successor

    agent, helper = socket.socketpair()
    with agent, helper, socket.socket(socket.AF_UNIX) as client:
        run(test)


def test_first_of_raises_the_first_error_after_the_others_have_cleaned_up() -> None:
    steps = list[str]()

    async def serve() -> None:
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(0)
            steps.append("cleaned up")

    async def fail() -> None:
        raise OSError("no such device")

    async def test(_: JobFailures) -> None:
        with pytest.raises(OSError, match="no such device"):
            await first_of(serve(), fail())
        assert steps == ["cleaned up"]

    run(test)
