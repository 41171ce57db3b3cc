"""Tests that a pending address request keeps waiting even if the query for the cause of the delay fails or hangs."""

import asyncio
from pathlib import Path

import pytest

from adapters.shared.agent_client import Agent, AgentError, AgentTimeouts
from adapters.shared.docker import stuck_allocations
from core.ipam.allocation.pending_reasons import Obstacle
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


@pytest.fixture(autouse=True)
def short_poll_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stuck_allocations, "POLL_INTERVAL_S", 0.001)


@pytest.mark.parametrize("error", [AgentError(503, "busy"), None])
def test_failed_or_hung_status_query_does_not_abort_the_allocation(error: AgentError | None) -> None:
    class Failing:
        has_been_queried = asyncio.Event()

        async def why_waiting(self, _holder: str) -> tuple[Obstacle, str]:
            self.has_been_queried.set()
            if error is not None:
                raise error
            return await asyncio.Future()

    async def allocate() -> str:
        await agent.has_been_queried.wait()
        await asyncio.sleep(0.01)
        return "10.32.0.1/12"

    agent = Failing()
    waiting = stuck_allocations.fail_if_stuck(agent, "web", allocate())  # type: ignore[arg-type]  # a fake
    assert asyncio.run(asyncio.wait_for(waiting, 10)) == "10.32.0.1/12"


def test_agent_answers_twenty_concurrent_allocation_status_queries(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, _get: Get) -> None:
        agent = Agent(str(tmp_path / "control.sock"), AgentTimeouts(0, 30, None))
        reasons = await asyncio.gather(*(agent.why_waiting(f"c{number}") for number in range(20)))
        assert [reason for _, reason in reasons] == [""] * 20

    with_server(tmp_path, (), scenario)
