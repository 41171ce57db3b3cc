"""Tests that a running agent does not hand its cluster's password to another cluster."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.kubernetes import generated_password
from adapters.agent.kubernetes.api_client import ApiClient
from adapters.agent.kubernetes.generated_password import FILE, PATH, SecretWatch
from adapters.shared.options.settings import parse
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.kubernetes.small_api_server import FakeApiServer
from tests.unit.core.playbook import ME


def test_secret_of_another_cluster_is_not_filled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generated_password, "CHECK_S", 0.01)
    (tmp_path / FILE).write_text(json.dumps({"cluster": "another-cluster", "password": "only-for-this-test"}))
    settings = parse((f"--name={ME}",), {}, has_password=True)
    settings = replace(settings, data=tmp_path, config=replace(settings.config, is_password_generated=True))

    async def run() -> None:
        async with FakeApiServer() as server, asyncio.timeout(UNIT_TIMEOUT_S):
            server.secret = {"metadata": {"resourceVersion": "1"}}
            watch = SecretWatch(ApiClient(server.access), settings)
            task = asyncio.create_task(watch.run())
            while server.requests.count(f"GET {PATH}") < 2:
                await asyncio.sleep(0.01)
            task.cancel()
            await watch.close()
            assert "data" not in server.secret

    asyncio.run(run())
