"""Tests that `weave reset` opens no published port unasked."""

import json
import os

import pytest

from adapters.command.cli import main
from adapters.shared import agent_process
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal

ID = "ab" * 32
PUBLISHED = [{"PrivatePort": 5432, "PublicPort": 5432}]


@pytest.fixture
def host(fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    """A policy selects a container that the proxy has attached. A reset that is not refused ends when it leaves."""
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(agent_process, "running_pid", lambda _runtime: os.getpid())
    fake_host.agent.responses = {
        "GET /policies": listed("default/closed"),
        "GET /ps": f"{ID} 7e:00:00:00:00:01 10.32.0.1/12\n",
        "GET /previews/reset": json.dumps({"Lines": [], "Obstacle": ""}),
        "DELETE /peer": Refusal(400, "leaving"),
    }
    fake_host.docker.responses = {"GET /networks": "[]"}
    run_container(fake_host)
    return fake_host


def listed(name: str, count: int = 1, direction: str = "Ingress") -> str:
    namespace, _, short = name.rpartition("/")
    document: dict = {"kind": "NetworkPolicy", "metadata": {"name": short, "namespace": namespace}}
    document["spec"] = {"policyTypes": [direction]}
    if not namespace:
        rule = {"action": "Deny", "from" if direction == "Ingress" else "to": [{"namespaces": {}}]}
        spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, direction.lower(): [rule]}
        document |= {"kind": "ClusterNetworkPolicy", "spec": spec}
    return json.dumps([{"Name": name, "Containers": count, "Document": document}])


def run_container(host: FakeHost, *networks: str, **fields: object) -> None:
    settings = {"Networks": {name: {} for name in networks or ["bridge"]}}
    item = {"Id": ID, "Names": ["/db"], "Labels": None, "Ports": PUBLISHED, "NetworkSettings": settings}
    host.docker.responses["GET /containers/json"] = json.dumps([item | fields])


def is_refused(capsys: pytest.CaptureFixture[str]) -> bool:
    assert main(["reset"]) == 1
    message = capsys.readouterr().err
    assert ("leaving" in message) != ("would open" in message), message
    return "would open" in message


def test_reset_and_its_preview_name_the_containers(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    assert is_refused(capsys)
    assert main(["reset", "--dry-run"]) == 0
    assert "would open: db." in capsys.readouterr().out


@pytest.mark.parametrize(
    "fields", [{"Ports": [{"PrivatePort": 5432}]}, {"Labels": {"weave.namespace": "blog"}}, {"Id": "cd" * 32}]
)
def test_container_without_a_protected_port_is_no_obstacle(
    host: FakeHost, capsys: pytest.CaptureFixture[str], fields: dict
) -> None:
    run_container(host, **fields)
    assert not is_refused(capsys)


@pytest.mark.parametrize(("name", "count", "expected"), [("everywhere", 1, True), ("default/closed", 0, False)])
def test_only_policies_that_select_local_containers_count(
    host: FakeHost, capsys: pytest.CaptureFixture[str], name: str, count: int, expected: bool
) -> None:
    host.agent.responses["GET /policies"] = listed(name, count)
    assert is_refused(capsys) is expected


@pytest.mark.parametrize(("networks", "expected"), [(["weave"], False), (["weave", "bridge"], True)])
def test_ports_close_with_the_last_network_of_a_container(
    host: FakeHost, capsys: pytest.CaptureFixture[str], networks: list[str], expected: bool
) -> None:
    host.agent.responses["GET /ps"] = ""
    host.docker.responses["GET /networks"] = json.dumps([{"Name": "weave", "Id": "1", "Driver": "weavemesh"}])
    run_container(host, *networks)
    assert is_refused(capsys) is expected


@pytest.mark.parametrize("name", ["default/no-metadata", "no-metadata"])
def test_egress_policy_closes_no_port(host: FakeHost, capsys: pytest.CaptureFixture[str], name: str) -> None:
    host.agent.responses["GET /policies"] = listed(name, direction="Egress")
    assert not is_refused(capsys)


@pytest.mark.parametrize("request_line", ["GET /networks", "GET /containers/json"])
def test_reset_waits_for_a_docker_that_fails_only_if_a_policy_may_close_ports(
    host: FakeHost, capsys: pytest.CaptureFixture[str], request_line: str
) -> None:
    host.agent.responses["GET /ps"] = ""
    host.docker.responses[request_line] = Refusal(500, "busy")
    assert is_refused(capsys)
    host.agent.responses["GET /policies"] = "[]"
    assert not is_refused(capsys)


@pytest.mark.parametrize("request_line", ["GET /policies", "GET /ps"])
def test_reset_waits_for_an_agent_that_does_not_answer_but_could_still_leave(
    host: FakeHost, capsys: pytest.CaptureFixture[str], request_line: str
) -> None:
    host.agent.responses[request_line] = Refusal(503, "busy")
    assert is_refused(capsys)
    assert host.agent.changes == []


def test_reset_waits_for_a_complete_list_of_policies(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    host.agent.responses["GET /policies"] = listed("default/closed")[:-2]
    assert is_refused(capsys)
