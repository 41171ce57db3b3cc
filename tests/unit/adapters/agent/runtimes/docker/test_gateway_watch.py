"""Tests the job that runs the guard of Docker's gateway bridge: its alarms, and what it asks Docker."""

import asyncio
import contextlib
import errno
import socket
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace

import pytest

from adapters.agent.runtimes.docker import gateway_watch
from adapters.agent.runtimes.docker.gateway_watch import GatewayWatch
from adapters.shared.docker.client import DockerError
from adapters.shared.docker.gateway_bridge import DEVICE
from core.kernel.gateway_claims import GatewayClaim, GuardState

CLAIM = GatewayClaim(7, "veth7", "02:42:ac:12:00:02", ("172.18.0.2",))
MEMBER = {"MacAddress": CLAIM.mac, "IPv4Address": "172.18.0.2/16", "IPv6Address": ""}


class FakeGuard:
    def __init__(self) -> None:
        self.readable, self._other_end = socket.socketpair()
        self.state: GuardState | OSError = GuardState()
        self.name, self.confirmed = "", []

    def fileno(self) -> int:
        return self.readable.fileno()

    def update(self, name: str) -> GuardState:
        self.name = name
        if isinstance(self.state, OSError):
            raise self.state
        return self.state

    def confirm(self, claim: GatewayClaim, netns: str) -> None:
        self.confirmed.append((claim, netns))
        self.state = GuardState()

    def close(self) -> None:
        self.readable.close()
        self._other_end.close()


class FakeDocker:
    def __init__(self) -> None:
        self.bridge: dict[str, object] | None = None
        self.is_up, self.requests = True, 0

    async def network(self, _name: str) -> dict[str, object] | None:
        self.requests += 1
        if not self.is_up:
            raise DockerError(0, "connection refused")
        return self.bridge

    async def container(self, _identity: str) -> SimpleNamespace:
        return SimpleNamespace(state=SimpleNamespace(pid=41), sandbox_key="")


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway_watch, "RETRY_MIN_S", 0.001)
    monkeypatch.setattr(gateway_watch, "RETRY_MAX_S", 0.001)


@contextlib.asynccontextmanager
async def running(docker: FakeDocker, guard: FakeGuard) -> AsyncIterator[GatewayWatch]:
    watch = GatewayWatch(docker, lambda: guard, print)
    jobs = asyncio.gather(watch.follow_kernel(), watch.follow_docker())
    try:
        yield watch
    finally:
        jobs.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await jobs


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.001)


def alarms(watch: GatewayWatch) -> list[str]:
    return [problem.kind for problem in watch.problems()]


def test_kernel_that_cannot_guard_the_bridge_raises_an_alarm_until_it_can() -> None:
    async def story() -> None:
        docker, guard = FakeDocker(), FakeGuard()
        guard.state = OSError(errno.EINVAL, "no such map type")
        async with running(docker, guard) as watch:
            await until(lambda: alarms(watch) == ["gateway-unguarded"])
            guard.state = GuardState()
            await until(lambda: not alarms(watch))
        assert docker.requests == 0

    asyncio.run(story())


def test_contested_claim_is_confirmed_only_once_docker_lists_those_addresses() -> None:
    async def story() -> None:
        docker, guard = FakeDocker(), FakeGuard()
        docker.is_up, guard.state = False, GuardState(contested=(CLAIM,))
        docker.bridge = {"Containers": {"liar": {**MEMBER, "IPv4Address": "172.18.0.22/16"}}}
        async with running(docker, guard) as watch:
            await until(lambda: docker.requests > 1)
            docker.is_up, docker.requests = True, 0
            await until(lambda: docker.requests > 2)
            assert (alarms(watch), guard.confirmed) == (["gateway-unguarded"], [])
            docker.bridge = {"Containers": {"web": MEMBER}}
            await until(lambda: not alarms(watch))
        assert guard.confirmed[0] == (CLAIM, "/proc/41/ns/net")

    asyncio.run(story())


@pytest.mark.parametrize(("options", "device"), [({DEVICE: "gw0"}, "gw0"), (None, "br-0123456789ab")])
def test_bridge_that_an_operator_has_created_is_found_by_its_name(options: dict[str, str] | None, device: str) -> None:
    async def story() -> None:
        docker, guard = FakeDocker(), FakeGuard()
        async with running(docker, guard) as watch:
            await until(lambda: guard.name == "docker_gwbridge")
            docker.bridge = {"Id": "0123456789abcdef", "Options": options}
            watch.networks_changed()
            await until(lambda: guard.name == device)

    asyncio.run(story())
