"""Tests that the labels of adopted containers reach the agent."""

import pytest

from adapters.tools.migration import interfaces, labels
from adapters.tools.migration.interfaces import Interface
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal


@pytest.fixture
def host(fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    """A host with `db` of `weave attach`, and containers that are on a Docker network, have exited or were removed."""
    endpoints = {"db": "", "plugged": "e1", "exited": "", "removed": ""}
    adopted = [Interface(name, name, "", "ethwe", 7, "", 1376, (), endpoint) for name, endpoint in endpoints.items()]
    monkeypatch.setattr(interfaces, "find_all", lambda _: (adopted, []))
    for name in ("db", "plugged", "exited"):
        state, config = {"Running": name != "exited"}, {"Labels": {"app": name, "com.docker.compose.project": "shop"}}
        description = {"Id": name, "Name": f"/{name}", "State": state, "Config": config}
        fake_host.docker.responses[f"GET /containers/{name}/json"] = description
    return fake_host


def test_running_container_gets_its_namespace_and_labels(host: FakeHost) -> None:
    assert labels.carry_over("weave") == []
    assert host.agent.changes == [
        "POST /workload container=db&namespace=shop&workload=db&label=app=db&label=com.docker.compose.project=shop"
    ]


def test_refusal_names_the_container_and_the_consequence(host: FakeHost) -> None:
    host.agent.responses["POST /workload"] = Refusal(400, "no room")
    assert labels.carry_over("weave") == ["the labels of db, so policies do not select it: no room"]
