"""Tests how the Docker proxy and the Docker plugin report to their agent and follow its commands."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest

from adapters.agent.children.docker_process import DockerProcess
from adapters.agent.children.handover import PROXY, PersistentProcess
from adapters.shared import jobs
from adapters.shared.children.asyncio_service import HelperService
from adapters.shared.children.control_socket import Setup
from adapters.shared.jobs import JobFailures, report_failure
from tests.unit.adapters.shared.failing_jobs import run, until


def test_alarm_of_a_helper_process_reaches_the_agent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(_: JobFailures) -> None:
        part = DockerProcess(PersistentProcess(PROXY, (), tmp_path, alone_s=1), "the Docker proxy", print)
        following = asyncio.create_task(part._follow(agent))
        service = HelperService(helper, Setup(str(tmp_path / "proxy"), "", 60), dict)
        service.report_job_failures(print)
        report_failure("watching Docker", KeyError("Id"), 0.2)
        service.begin()
        await until(part.alarm)
        assert part.alarm().startswith("in the Docker proxy, watching Docker failed unexpectedly: KeyError")
        await until(lambda: not part.alarm())
        service.set_alarm("two\nlines")
        await until(lambda: part.alarm() == "in the Docker proxy, two lines")
        following.cancel()
        service.close()

    monkeypatch.setattr(jobs, "RECOVERY_S", 1.0)
    agent, helper = socket.socketpair()
    with agent, helper:
        run(test)
