"""Tests how the agent stops a container that may not run."""

import pytest

from adapters.agent.runtimes.docker.container_control import ContainerControl
from core.effects import StopContainer
from tests.unit.adapters.agent.loop_harness import run


class Host:
    """Stands in for both Docker and the guard."""

    def __init__(self) -> None:
        self.is_refused, self.timeouts = True, list[int | None]()

    def is_stopping(self, _container: str) -> bool:
        return self.is_refused

    async def stop(self, _container: str, timeout_s: int | None) -> None:
        self.timeouts.append(timeout_s)


@pytest.mark.parametrize(("is_abrupt", "timeout_s"), [(True, 0), (False, None)])
def test_a_repeated_stop_spares_a_run_that_has_since_been_allowed(is_abrupt: bool, timeout_s: int | None) -> None:
    host, jobs = Host(), []
    ContainerControl(host, host, None, lambda *job: jobs.append(job), print).stop(StopContainer("db", is_abrupt))
    ((work, container),) = jobs

    async def test() -> None:
        await work(container)
        host.is_refused = False
        await work(container)

    run(test)
    assert host.timeouts == [timeout_s]
