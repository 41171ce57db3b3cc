"""Tests when the hold on the ports of starting containers begins and ends."""

import asyncio
import errno
from collections.abc import Sequence

import pytest

from adapters.agent.runtimes.docker import start_hold
from adapters.agent.runtimes.docker.start_hold import StartHold
from core.containers.description import STARTING
from core.events import ContainerGone, PolicySet
from core.policy.coverage import CoveredStart
from tests.unit.adapters.agent.runtimes.docker.fake_port_hold import FakePortHold
from tests.unit.core.containers.docker_host import DockerHost
from tests.unit.core.policy.policy_host import policy

HOLDER, SANDBOX = "endpoint-e1", "/run/docker/netns/1"
POLICY = policy("db", {"podSelector": {"matchLabels": {"app": "db"}}})


class Start:
    """A container whose endpoint has been created."""

    def __init__(self, document: str = POLICY, *, is_left_over: bool = False) -> None:
        self.host, self.ports = DockerHost(), FakePortHold(is_left_over=is_left_over)
        self.host.command(PolicySet((document,), "root"))
        self._endpoint = self.host.plug(HOLDER, "10.32.0.7/24")
        self.hold = StartHold(self.host.replica, self.ports)

    def identify(self, label: str) -> Start:
        self.host.describe("c1", STARTING, endpoints=(self._endpoint,), namespace="default", policy_labels=(label,))
        self.host.settle()
        return self

    async def is_held(self) -> bool:
        """Return whether the table exists after two more passes."""
        for _ in range(2):
            await self.hold._update()
        return self.ports.has_table


@pytest.mark.parametrize(
    ("document", "label", "is_held"),
    [(POLICY, "app=db", True), (POLICY, "app=web", False)],
)
def test_only_a_covered_container_is_held_before_join_returns(document: str, label: str, is_held: bool) -> None:
    start = Start(document).identify(label)
    asyncio.run(start.hold.begin(HOLDER, SANDBOX))
    assert [item.sandbox for item in start.ports.starts] == [SANDBOX] * is_held


@pytest.mark.parametrize("missing", ["programs", "connection"])
def test_hold_ends_when_the_container_is_connected_and_has_its_programs(missing: str) -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        if missing == "programs":
            start.ports.has_programs = False
            start.hold.connected(HOLDER)
        assert await start.is_held()
        start.ports.has_programs = True
        start.hold.connected(HOLDER)
        assert not await start.is_held()

    start = Start().identify("app=db")
    asyncio.run(test())


@pytest.mark.parametrize("label", ["app=db", "app=web"])
def test_unidentified_container_is_held_until_its_labels_are_known(label: str) -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        start.hold.connected(HOLDER)
        assert await start.is_held()
        assert not start.ports.starts[0].has_policies
        assert not await start.identify(label).is_held()

    start = Start()
    asyncio.run(test())


def test_container_is_held_while_the_kernel_lacks_its_policies() -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        start.host.describe(
            "c1", STARTING, endpoints=(start._endpoint,), namespace="default", policy_labels=("app=db",)
        )
        start.hold.connected(HOLDER)
        assert await start.is_held()

    start = Start()
    asyncio.run(test())


def test_port_that_appears_just_after_the_kernel_was_read_is_still_held(monkeypatch: pytest.MonkeyPatch) -> None:
    def update_then_connect(starts: Sequence[CoveredStart]) -> list[CoveredStart]:
        closed = FakePortHold.update(start.ports, starts)
        start.ports.has_programs = False
        start.hold.connected(HOLDER)
        return closed

    async def test() -> None:
        with monkeypatch.context() as patch:
            patch.setattr(start.ports, "update", update_then_connect)
            await start.hold.begin(HOLDER, SANDBOX)
        assert await start.is_held()
        start.ports.has_programs = True
        assert not await start.is_held()

    start = Start().identify("app=db")
    asyncio.run(test())


def test_failed_start_ends_the_hold() -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        start.host.happens(ContainerGone(HOLDER))
        start.host.settle()
        assert not await start.is_held()

    start = Start().identify("app=db")
    asyncio.run(test())


@pytest.mark.parametrize("is_inspected_first", [False, True])
def test_hold_of_an_earlier_agent_lasts_until_docker_has_described_the_covered_containers(
    is_inspected_first: bool,
) -> None:
    async def test() -> None:
        if not is_inspected_first:
            assert await start.is_held()
        start.hold.connected(HOLDER)
        assert not await start.is_held()

    start = Start(is_left_over=True).identify("app=db")
    asyncio.run(test())


def test_hold_of_an_earlier_agent_is_removed_if_nothing_is_covered() -> None:
    assert not asyncio.run(Start(is_left_over=True).identify("app=web").is_held())


def test_failed_removal_is_repeated() -> None:
    async def test() -> None:
        start.ports.error = OSError(errno.ENOMEM, "no memory")
        with pytest.raises(OSError, match="no memory"):
            await start.is_held()
        start.ports.error = None
        assert not await start.is_held()

    start = Start(is_left_over=True).identify("app=web")
    asyncio.run(test())


def test_long_hold_raises_an_alarm_and_delays_a_stop_only_for_a_while(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        assert not list(start.hold.problems())
        monkeypatch.setattr(start_hold, "OVERDUE_S", -1)
        assert [problem.kind for problem in start.hold.problems()] == ["ports-held"]
        monkeypatch.setattr(start_hold, "STOP_S", 0.05)
        await start.hold.finish()
        assert start.ports.has_table

    start = Start().identify("app=db")
    asyncio.run(test())


def test_stop_waits_for_a_start_in_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        await start.hold.begin(HOLDER, SANDBOX)
        job = asyncio.create_task(start.hold.run())
        asyncio.get_running_loop().call_later(0.05, start.hold.connected, HOLDER)
        await start.hold.finish()
        job.cancel()
        assert not start.ports.has_table

    monkeypatch.setattr(start_hold, "STOP_S", 600)
    start = Start().identify("app=db")
    asyncio.run(test())
