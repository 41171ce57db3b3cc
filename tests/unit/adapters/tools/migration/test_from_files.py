"""Tests the migration of a host whose Weave Net is stopped, from its saved report."""

from dataclasses import replace

import pytest

from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.tools.migration import from_files, state
from adapters.tools.migration.report_files import OldContainer
from core.membership.migration import DnsEntry
from tests.unit.adapters.command.fake_servers import FakeHost
from tests.unit.adapters.tools.migration.old_router import REPORT, REPORT_TEXT


def test_running_agent_prevents_the_takeover(fake_host: FakeHost) -> None:
    agent_process.write_pid(fake_host.runtime)
    with pytest.raises(Failure, match="run 'weave stop' first"):
        from_files.take_over(REPORT_TEXT, (), is_dry=False)


@pytest.mark.usefixtures("fake_host")
def test_dry_run_prints_the_launch_and_how_to_attach_a_missing_container(capsys: pytest.CaptureFixture[str]) -> None:
    containers = (OldContainer("no-such-container", ("10.44.0.1/12",)),)
    assert from_files.take_over(REPORT_TEXT, containers, is_dry=True) == 1
    out, err = capsys.readouterr()
    assert out.startswith("weave launch ")
    assert "run 'weave attach 10.44.0.1/12 no-such-container'" in err
    assert "the password is in no report" in err
    assert state.load() is None


def test_missing_records_of_this_host_are_registered_even_after_one_has_failed(fake_host: FakeHost) -> None:
    entries = (
        DnsEntry("ended.", "10.44.0.1", "ab" * 32, REPORT.name, False),
        DnsEntry("known.", "10.44.0.2", "weave:extern", REPORT.name, False),
        DnsEntry("deleted.", "10.44.0.3", "weave:extern", REPORT.name, True),
        DnsEntry("remote.", "10.44.0.4", "weave:extern", "02:00:00:00:00:09", False),
        DnsEntry("host.", "10.44.0.5", "weave:expose", REPORT.name, False),
    )
    fake_host.agent.responses["GET /name"] = [{"Hostname": "known.", "Address": "10.44.0.2"}]
    fake_host.docker.responses["GET /containers/json"] = []
    assert from_files.add_names(replace(REPORT, entries=entries)) == 1
    assert fake_host.agent.changes == ["POST /name/weave:expose fqdn=host.&address=10.44.0.5"]
