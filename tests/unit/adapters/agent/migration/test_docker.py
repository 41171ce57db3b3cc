"""Tests the agent's part in `weave import`."""

import socket
from functools import partial
from pathlib import Path

import pytest

from adapters.agent.migration.docker import await_import, import_parts
from adapters.agent.part import StartError
from tests.support.problems import problem_text
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running
from tests.unit.adapters.shared.failing_jobs import until


@pytest.mark.parametrize(
    ("args", "bridges"),
    [
        (("--ipalloc-init=weave-net", "--docker-bridge=br0"), ["br0"]),
        (("--ipalloc-init=weave-net", "--no-dns"), []),
        (("--ipalloc-init=observer",), []),
    ],
)
def test_dns_rules_are_kept_only_on_an_imported_host_with_dns(
    tmp_path: Path, args: tuple[str, ...], bridges: list[str]
) -> None:
    async def test() -> None:
        alarms = []
        for part in import_parts(host_settings(tmp_path, *args), lambda bridge: bridge, print):
            async with running(part):
                await until(partial(problem_text, part))
                alarms.append(problem_text(part))
        assert alarms == bridges

    run(test)


def test_agent_does_not_start_if_the_import_command_has_died(tmp_path: Path) -> None:
    with (
        socket.create_server(str(tmp_path / "import.sock"), family=socket.AF_UNIX) as command,
        pytest.raises(StartError, match="exited before it stopped Weave Net"),
    ):
        await_import(host_settings(tmp_path), preload=command.close)
