"""Tests that the agent's pollers set no timers while idle, and resume when there is something to watch."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.dns.listeners import Listeners
from adapters.agent.part import AgentPart
from adapters.agent.runtimes import bridges
from adapters.agent.watchers.kernel_watch import ForeignRulesWatch
from adapters.agent.watchers.traffic_watch import TrafficWatch
from adapters.shared import clock
from adapters.shared.options.dns import ServerOptions
from core.events import KernelChanged, PeerTrafficSeen, TimerFired
from tests.unit.adapters.agent.loop_harness import loop_harness, run


@contextlib.asynccontextmanager
async def running(part: AgentPart) -> AsyncIterator[None]:
    task = asyncio.create_task(part.run())
    try:
        await asyncio.sleep(0)
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def timers() -> int:
    """Return the number of timers of the event loop."""
    return sum(not timer.cancelled() for timer in vars(asyncio.get_running_loop())["_scheduled"])


def test_legacy_rules_and_traffic_are_polled_only_while_that_is_needed(tmp_path: Path) -> None:
    async def test() -> None:
        host, links = SimpleNamespace(has_nat_rules=False), SimpleNamespace(is_sparse=False)
        state: Any = SimpleNamespace(mesh=SimpleNamespace(sessions=SimpleNamespace(own_links=links)))
        async with loop_harness(tmp_path, {}) as (harness, replica):
            harness.start()
            before = timers()
            async with (
                running(ForeignRulesWatch(host, lambda: b"rules", harness.loop)),
                running(TrafficWatch(state, lambda: (7,), harness.loop)),
            ):
                assert timers() == before
                host.has_nat_rules = links.is_sparse = True
                harness.loop.report(TimerFired("any"))
                await replica.next(KernelChanged)
                await replica.next(PeerTrafficSeen)

    run(test)


class Links:
    """A datapath whose bridges all belong to a runtime."""

    def __init__(self) -> None:
        self.kernel, self._notifications = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.names = ("first",)
        self.reported: asyncio.Queue[tuple[str, ...]] = asyncio.Queue()

    def bridge_names(self) -> tuple[str, ...]:
        return self.names

    def subscribe_to_links(self) -> socket.socket:
        return self._notifications

    def set_runtime_bridges(self, names: tuple[str, ...]) -> None:
        self.reported.put_nowait(names)


def test_bridges_are_listed_again_only_after_a_notification(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        links, before = Links(), timers()
        monkeypatch.setattr(bridges, "PAUSE_MIN_S", 0)
        monkeypatch.setattr(bridges, "configured_bridges", lambda *_: links.names)
        with links.kernel:
            async with running(bridges.RuntimeBridges(None, links, lambda _: None)):
                assert await links.reported.get() == ("first",)
                await asyncio.sleep(0)
                assert timers() == before
                links.names += ("second",)
                links.kernel.send(b"link")
                assert await links.reported.get() == ("first", "second")

    run(test)


def test_a_poll_of_the_dns_listeners_reads_no_addresses() -> None:
    reads: list[str | None] = []
    addresses: list[str] = []

    def read(ifname: str | None) -> tuple[str, ...]:
        reads.append(ifname)
        return tuple(addresses)

    host: Any = SimpleNamespace(read=read)
    unused: Any = None
    redirect: Any = SimpleNamespace(alarm=lambda: "")
    with contextlib.closing(Listeners(ServerOptions(port=0), (), unused, redirect, host)) as listeners:
        listeners.update(is_serving=False, has_new_addresses=True)
        assert not listeners.needs_polling
        addresses.append("127.0.0.1")
        listeners.update(is_serving=False, has_new_addresses=True)
        assert listeners.needs_polling
        reads.clear()
        listeners.update(is_serving=False, has_new_addresses=False)
        assert (reads, listeners.addresses) == ([], (("127.0.0.1", 0),))


def test_dns_listeners_are_polled_while_the_nftables_redirect_fails() -> None:
    unused: Any = None
    redirect: Any = SimpleNamespace(alarm=lambda: "cannot write the nftables table")
    assert Listeners(ServerOptions(port=0), (), unused, redirect, unused).needs_polling


def test_periodic_checks_wake_up_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clock, "time", SimpleNamespace(monotonic=lambda: 104.75))
    assert [clock.until_tick_s(interval_s) for interval_s in (0.5, 1, 5, 10)] == [0.25, 0.25, 0.25, 5.25]
