"""Tests `weave dns-lookup --wait`, and what `dns-add` and `dns-remove` send to the agent."""

import json

import pytest

from adapters.command import dns
from adapters.command.common import UsageError
from adapters.shared.agent_client import NotRunning, Refused
from adapters.shared.command_line import Failure
from tests.unit.adapters.command.fake_servers import FakeHost


def respond(monkeypatch: pytest.MonkeyPatch, *responses: str | Exception) -> None:
    remaining = list(responses)

    def query(*_args: object, **_options: object) -> str:
        response = remaining.pop(0)
        if isinstance(response, Exception):
            raise response
        return response

    monkeypatch.setattr(dns, "query", query)
    monkeypatch.setattr(dns, "POLL_S", 0)


def test_wait_outlasts_a_stopped_agent_and_containers_that_are_not_ready(monkeypatch: pytest.MonkeyPatch) -> None:
    respond(monkeypatch, NotRunning("down"), "", "10.32.0.1", "10.32.0.2")
    assert dns.lookup(["db", "--wait"]) == "10.32.0.2\n"


@pytest.mark.parametrize(
    ("responses", "message"),
    [(("", "", "[]"), "waiting for db: it has no address"), ((Refused(400, "invalid name"),), "^invalid name$")],
)
def test_failure_gives_its_reason(monkeypatch: pytest.MonkeyPatch, responses: tuple[str, ...], message: str) -> None:
    respond(monkeypatch, *responses)
    with pytest.raises(Failure, match=message):
        dns.lookup(["--wait", "--timeout=0s", "db"])


@pytest.mark.parametrize(
    "args",
    ["--wait", "--timeout 1 db", "--wait db --timeout", "--wait --timeout nan db", "--project db", "--project= db"],
)
def test_incomplete_arguments_are_rejected(args: str) -> None:
    with pytest.raises(UsageError):
        dns.lookup(args.split())


def test_project_is_passed_to_the_agent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns, "query", lambda _socket, route, timeout_s: route)
    monkeypatch.setattr(dns, "request_or_fail", lambda _method, route: route)
    assert dns.lookup(["--project", "a&b", "db"]) == "/lookup/db?project=a%26b\n"
    assert dns.lookup(["db", "--wait", "--project=shop"]) == "/lookup/db?ready=true&project=shop\n"


def test_removal_is_limited_to_the_given_name(fake_host: FakeHost) -> None:
    dns.remove(["10.32.0.9", "-h", "db.weave.local"])
    dns.remove(["10.32.0.9"])
    assert [change.partition("?")[2] for change in fake_host.agent.changes] == [
        "fqdn=db.weave.local&remark=true",
        "remark=true",
    ]


@pytest.mark.parametrize(
    ("listed", "printed"),
    [("ab" * 32, "ab" * 6), ("0" * 63 + "1", "0" * 12), ("default-one",) * 2, ("pid-7",) * 2, ("weave:expose",) * 2],
)
def test_every_id_that_ps_prints_names_its_container(fake_host: FakeHost, listed: str, printed: str) -> None:
    fake_host.agent.responses["GET /ps"] = (
        f"other 02:00:00:00:00:01 10.32.0.1/12\n{listed} 02:00:00:00:00:02 10.32.0.2/12\n"
    )
    dns.add([printed, "-h", "db.weave.local"])
    dns.remove([printed])
    assert fake_host.agent.changes == [
        f"POST /name/{listed} fqdn=db.weave.local&address=10.32.0.2",
        f"DELETE /name/{listed}?remark=true",
    ]
    with pytest.raises(Failure, match="No such container: absent"):
        dns.add(["absent", "-h", "db.weave.local"])


def test_text_record_without_a_container_gets_no_address(fake_host: FakeHost) -> None:
    dns.add(["-h", "db.weave.local", "--txt", "role=primary"])
    assert fake_host.agent.changes == ["POST /name/weave:extern fqdn=db.weave.local&txt=role=primary"]


def test_lookup_without_an_answer_suggests_the_projects_that_have_one(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dns, "request_or_fail", lambda *_: "")
    services = [{"Project": "blog", "Service": "web"}, {"Project": "shop", "Service": "db"}]
    respond(monkeypatch, json.dumps(services), "10.48.0.16", "")
    assert dns.lookup(["db"]) == ""
    assert capsys.readouterr().err.endswith(": try 'weave dns-lookup --project shop db'\n")
