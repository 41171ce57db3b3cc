"""Tests when a host can go back to Weave Net, and what Weave Net gets back."""

import json

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.migration import state
from adapters.tools.migration.revert import revert, roll_back
from adapters.tools.migration.state import Phase, State
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal, listening
from tests.unit.adapters.tools.migration.old_router import REPORT_TEXT, add_router

LAUNCH = ["--name=::1", "--docker-api="]
WITHOUT_DNS = json.dumps({**json.loads(REPORT_TEXT), "DNS": None})
OTHERS = {"02:01": "host1", "02:03": "host3"}
RESTARTS = 'POST /containers/weave/update {"RestartPolicy": {"Name": "always"}}'


def test_revert_needs_a_live_migration_and_a_running_agent(fake_host: FakeHost) -> None:
    add_router(fake_host)
    State(Phase.MIGRATED, REPORT_TEXT).save()
    with pytest.raises(Failure, match="was not migrated live"):
        revert((), is_dry=False)
    State(Phase.MIGRATED, REPORT_TEXT, LAUNCH).save()
    with pytest.raises(Failure, match="its addresses are unknown"):
        revert((), is_dry=False)


def test_hosts_without_dns_cannot_wait_for_each_other(fake_host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    add_router(fake_host)
    State(Phase.REVERTING, WITHOUT_DNS, LAUNCH, others=OTHERS).save()
    with pytest.raises(Failure, match="--no-dns"):
        revert(["host1"], is_dry=True)
    revert(["host1", "02:03"], is_dry=True)
    assert capsys.readouterr().err == "Would go back to Weave Net\n"


def test_resumed_revert_restores_the_exposed_addresses_and_the_restart_policy(fake_host: FakeHost) -> None:
    path = fake_host.runtime / "api.sock"
    add_router(fake_host, f"--http-addr={path}", is_running=True)
    State(Phase.REVERTING, WITHOUT_DNS, LAUNCH, "always", exposed={"10.44.0.4/12": False}).save()
    with listening(path) as api:
        revert((), is_dry=False)
    assert api.changes == ["POST /expose/10.44.0.4/12?skipNAT=true"]
    assert (fake_host.docker.changes, state.load()) == ([RESTARTS], None)


def test_rollback_before_the_switch_restores_files_and_leaves_the_router_running(fake_host: FakeHost) -> None:
    script, renamed = fake_host.runtime / "weave", fake_host.runtime / "weave-net"
    script.symlink_to("weavenet")
    renamed.write_text("the script of Weave Net")
    saved = State(Phase.PREPARING, REPORT_TEXT, LAUNCH, "always", [[str(script), str(renamed)]])
    saved.save()
    roll_back(add_router(fake_host, is_running=True), saved)
    assert script.read_text() == "the script of Weave Net"
    assert (fake_host.docker.changes, state.load()) == ([RESTARTS], None)


@pytest.mark.parametrize("refused", ["POST /expose/10.44.0.4/12", "PUT /name/web/10.44.0.1", "POST /connect"])
def test_rollback_finishes_although_the_router_refuses_a_request(
    fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], refused: str
) -> None:
    for kernel_step in ("_remove_weavenet", "_connect_ports"):
        monkeypatch.setattr(f"adapters.tools.migration.revert.{kernel_step}", lambda *_: None)
    path = fake_host.runtime / "api.sock"
    # It is stopped, and has a process as soon as that is looked for.
    stopped = add_router(fake_host, f"--http-addr={path}", State={"Running": False, "Pid": 1})
    records = [["web", "web.weave.local.", "10.44.0.1"]]
    saved = State(Phase.SWITCHING, REPORT_TEXT, LAUNCH, "always", exposed={"10.44.0.4/12": True}, records=records)
    saved.save()
    with listening(path) as api:
        api.responses = {"GET /report": REPORT_TEXT, refused: Refusal(500, "not now")}
        roll_back(stopped, saved)
    requests = [change.partition("?")[0] for change in api.changes]
    assert {"POST /expose/10.44.0.4/12", "PUT /name/web/10.44.0.1", "POST /connect"} <= set(requests)
    assert (fake_host.docker.changes[-1], state.load()) == (RESTARTS, None)
    warnings = capsys.readouterr().err
    assert f"WARNING: Weave Net refused {refused}: not now; " in warnings
    assert ("the exposed address 10.44.0.4/12" in warnings) == ("/expose" in refused)
    assert ("the DNS record web.weave.local. 10.44.0.1" in warnings) == ("/name" in refused)
