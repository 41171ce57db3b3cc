"""Tests how a starting agent finds out whether it runs the migration gateway."""

from pathlib import Path
from typing import Any

import pytest

from adapters.agent.migration.gateway import MigrationPart
from adapters.agent.migration.stale_flows import StaleFlows
from adapters.agent.migration.startup import MigrationKernel, await_migration
from adapters.shared.weave_net.paths import gateway_socket
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.core.playbook import Playbook


@pytest.mark.parametrize("has_gateway", [False, True])
def test_only_a_host_with_the_gateways_directory_serves_the_gateway(tmp_path: Path, has_gateway: bool) -> None:
    if has_gateway:
        gateway_socket(tmp_path).parent.mkdir(parents=True)
    unused: Any = None
    kernel = MigrationKernel(unused, print, print, unused)
    settings, migration = await_migration(host_settings(tmp_path), kernel, lambda: pytest.fail("nothing is imported"))
    parts = migration.parts(
        settings, Playbook().replica, requests=unused, loop=unused, node=None, load_gateway_programs=dict, log=print
    )
    assert settings.config.runs_gateway == has_gateway
    assert [type(part) for part in parts] == [MigrationPart, *[StaleFlows] * has_gateway]
