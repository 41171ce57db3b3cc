"""Tests that the migration gateway's uplink is maintained until the migration is finished."""

import asyncio
import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from adapters.agent.migration.kubernetes import parts
from adapters.agent.migration.kubernetes.parts import GatewayUplink
from adapters.shared.weave_net.paths import gateway_socket
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.shared.canned_server import canned_server
from tests.unit.adapters.shared.failing_jobs import until


def test_uplink_is_connected_to_a_gateway_that_starts_late_and_is_removed_at_the_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        links, path = dict[str, str](), gateway_socket(tmp_path)
        uplink: Any = SimpleNamespace(ensure=links.__setitem__, remove=links.clear)
        path.parent.mkdir(parents=True)
        task = asyncio.create_task(GatewayUplink(uplink, host_settings(tmp_path)).run())
        await asyncio.sleep(0.01)
        with canned_server(path, {}):
            await until(lambda: links)
            assert links == {f"/proc/{os.getpid()}/ns/net": "weave"}
            shutil.rmtree(path.parent)
            await task
        assert links == {}

    monkeypatch.setattr(parts, "POLL_S", 0.001)
    run(test)
