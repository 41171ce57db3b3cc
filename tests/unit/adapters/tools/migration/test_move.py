"""Tests when `weave import` refuses to migrate a host, and how it completes an interrupted migration."""

import json

import pytest

from adapters.shared import agent_process
from adapters.shared.command_line import Failure
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.weave_net import firewall
from adapters.tools.migration import state
from adapters.tools.migration.move import move
from adapters.tools.migration.state import Phase, State
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal, listening
from tests.unit.adapters.tools.migration.old_router import REPORT_TEXT, add_router


def migrate() -> int:
    return move(is_first=False, is_dry=False, is_forced=False)


def test_host_without_a_running_router_is_refused(fake_host: FakeHost) -> None:
    with pytest.raises(Failure, match="there is no container 'weave'"):
        migrate()
    add_router(fake_host)
    with pytest.raises(Failure, match="docker start weave"):
        migrate()
    State(Phase.REVERTING, REPORT_TEXT).save()
    with pytest.raises(Failure, match="weave import --revert"):
        migrate()


@pytest.mark.parametrize(
    ("env", "message"), [([], "no password that can be read"), (["WEAVE_PASSWORD=secret"], "weave import --first")]
)
def test_host_without_a_password_or_a_gateway_is_left_unchanged(
    fake_host: FakeHost, env: list[str], message: str
) -> None:
    path = fake_host.runtime / "api.sock"
    add_router(fake_host, f"--http-addr={path}", is_running=True, Config={"Env": env})
    with listening(path) as api:
        api.responses["GET /report"] = REPORT_TEXT
        with pytest.raises(Failure, match=message):
            migrate()
    assert (api.changes, fake_host.docker.changes, state.load()) == ([], [], None)


@pytest.mark.parametrize("is_dry", [False, True])
def test_router_that_has_met_another_ring_is_left_unchanged_even_if_forced(fake_host: FakeHost, is_dry: bool) -> None:
    report, path = json.loads(REPORT_TEXT), fake_host.runtime / "api.sock"
    error = "IP allocation was seeded by different peers (received: [c], ours: [a b]), retry: 2021-01-01"
    report["Router"]["Connections"].append({"Address": "192.0.2.4:6783", "State": "failed", "Info": error})
    add_router(fake_host, f"--http-addr={path}", is_running=True)
    with listening(path) as api:
        api.responses["GET /report"] = report
        with pytest.raises(Failure, match=r"divided its range twice: its connection to 192.0.2.4:6783 .*'weave reset'"):
            move(is_first=True, is_dry=is_dry, is_forced=True)
    assert (api.changes, fake_host.docker.changes, state.load()) == ([], [], None)


def test_resumed_migration_carries_over_all_that_the_agent_accepts(
    fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(firewall, "saved_rules", dict)
    running, ended = "a" * 64, "b" * 64
    records = [[running, "web.", "10.44.0.1"], [ended, "job.", "10.44.0.2"]]
    launch, leases, exposed = ["--name=::1", "--docker-api="], {"vm": ["10.44.0.3/12"]}, {"10.44.0.4/12": False}
    State(Phase.SWITCHING, REPORT_TEXT, launch, leases=leases, records=records, exposed=exposed).save()
    (fake_host.data / JOURNAL_FILE).touch()
    agent_process.write_pid(fake_host.runtime)
    add_router(fake_host)
    fake_host.docker.responses["GET /containers/json"] = [{"Id": running, "Names": ["/web"]}]
    fake_host.agent.responses |= {"GET /ring": "", "PUT /ip/vm/10.44.0.3/12": Refusal(400, "already owned")}
    assert migrate() == 1
    assert fake_host.agent.changes[1:] == [
        "POST /expose address=10.44.0.4/12&masquerade=false",
        f"POST /name/{running} fqdn=web.&address=10.44.0.1",
        f"DELETE /name/{ended}",
        "POST /connect peer=192.0.2.1",
    ]
    assert "not carried over: ip /ip/vm/10.44.0.3/12: already owned" in capsys.readouterr().err
    assert migrate() == 0
    assert capsys.readouterr().err == "This host is migrated already\n"
