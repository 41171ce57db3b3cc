"""Tests the check for containers that have exited unnoticed."""

import io
from pathlib import Path

from adapters.agent.watchers.housekeeping import Housekeeping
from adapters.shared.log import Log
from core.events import ContainerGone, Event
from tests.unit.adapters.agent.http.sample_hosts import attach, host_with_web
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running


def test_container_is_gone_if_its_path_is_missing_or_no_longer_a_namespace(tmp_path: Path) -> None:
    async def test() -> None:
        host, events = host_with_web("/proc/self/ns/net"), list[Event]()
        (tmp_path / "unmounted").touch()
        attach(host, "missing", "ethwe", "10.32.0.8/24", netns=str(tmp_path / "missing"))
        attach(host, "unmounted", "ethwe", "10.32.0.9/24", netns=str(tmp_path / "unmounted"))
        (tmp_path / "unreadable").symlink_to("unreadable")
        attach(host, "unreadable", "ethwe", "10.32.0.10/24", netns=str(tmp_path / "unreadable"))
        async with running(Housekeeping(host.book.replica, Log(None, log := io.StringIO()), events.append)):
            assert set(events) == {ContainerGone("missing"), ContainerGone("unmounted")}
        assert "detached missing: its network namespace" in log.getvalue()

    run(test)
