"""Tests how changes that other programs make to the kernel's configuration are detected."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from adapters.agent.watchers.kernel_watch import ForeignRulesWatch
from adapters.agent.watchers.traffic_watch import TrafficWatch
from core.events import KernelChanged, PeerTrafficSeen, TimerFired
from tests.unit.adapters.agent.loop_harness import loop_harness, run
from tests.unit.adapters.agent.running_parts import running, timers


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
