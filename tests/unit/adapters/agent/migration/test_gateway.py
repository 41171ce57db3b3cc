"""Tests the progress of a migration in the status, and the alarm about its gateway."""

from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.migration import gateway
from adapters.agent.migration.gateway import MigrationPart
from adapters.agent.requests import Requests
from core.defaults import COPIED_RECORDS
from core.effects import Refusal
from core.events import CommandReceived, FinishMigration, NameRemove, SetRemainingHosts
from tests.support.problems import problem_text
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.http.route_requests import ScriptedRequests, call
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running
from tests.unit.adapters.shared.failing_jobs import until
from tests.unit.core.driven import Driven
from tests.unit.core.playbook import config


def migration_part(directory: Path, host: Driven, requests: Requests) -> MigrationPart:
    settings = host_settings(directory)
    settings = replace(settings, config=replace(settings.config, runs_gateway=True))
    return MigrationPart(settings, host.book.replica, requests, lambda *_: False, lambda *_: None)


@pytest.mark.parametrize(
    ("count", "start", "end"),
    [(0, "none; run 'weave import --finish' on me", ""), (2, "2 (h0, h1)", ""), (51, "51 (h0, ", ", h49, ...)")],
)
def test_status_names_the_remaining_hosts_or_the_next_step(tmp_path: Path, count: int, start: str, end: str) -> None:
    host = Driven(config())
    part = migration_part(tmp_path, host, ScriptedRequests())
    assert part.entry() is None
    command = SetRemainingHosts(tuple(f"h{number}" for number in range(count)))
    host.send_request(lambda request: CommandReceived(request, command))
    text = dict(part.entry().lines)["OnWeaveNet"]
    assert (text.startswith(start), text.endswith(end)) == (True, True), text


def test_missing_gateway_raises_an_alarm_until_the_migration_is_finished(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        requests = ScriptedRequests(Refusal("h2 is unreachable"))
        part = migration_part(tmp_path, Driven(config()), requests)
        async with running(part):
            await until(lambda: problem_text(part))
            assert await call(part, "DELETE /migration") == (400, "h2 is unreachable\n")
            assert problem_text(part).endswith("see 'docker logs weave-gateway'")
            assert await call(part, "DELETE /migration") == (200, "")
            assert problem_text(part) == ""
        assert requests.commands == [FinishMigration(), FinishMigration(), NameRemove(COPIED_RECORDS, "", ())]

    monkeypatch.setattr(gateway, "QUIET_S", -1)
    run(test)
