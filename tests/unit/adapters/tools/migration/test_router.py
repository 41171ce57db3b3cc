"""Tests how the container of Weave Net's router is found, reached and copied."""

import json

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.migration.router import Router, await_api
from tests.unit.adapters.command.fake_servers import FakeHost
from tests.unit.adapters.tools.migration.old_router import add_router

MOUNTS = [{"Source": "/", "Destination": "/host"}, {"Source": "/run/w", "Destination": "/host/api"}]


def test_another_container_named_weave_is_not_the_router(fake_host: FakeHost) -> None:
    assert Router.find() is None
    fake_host.docker.responses["GET /containers/weave/json"] = {"Id": "ab" * 32, "Path": "/usr/bin/weave"}
    assert Router.find() is None


@pytest.mark.parametrize(
    ("listening", "address"),
    [
        (":6784", "tcp://127.0.0.1:6784"),
        ("0.0.0.0:7000", "tcp://127.0.0.1:7000"),
        ("192.0.2.2:6784", "tcp://192.0.2.2:6784"),
        ("/host/api/sock", "unix:///run/w/sock"),
        ("/hostile/sock", "unix:///hostile/sock"),
    ],
)
def test_api_address_is_translated_for_the_host(fake_host: FakeHost, listening: str, address: str) -> None:
    assert add_router(fake_host, f"--http-addr={listening}", Mounts=MOUNTS).api.address == address


def test_router_that_has_exited_is_not_waited_for(fake_host: FakeHost) -> None:
    router = add_router(fake_host, f"--http-addr={fake_host.runtime}/api.sock")
    with pytest.raises(Failure, match="has exited; see 'docker logs weave'"):
        await_api(router.api, router.name)


def test_sibling_gets_the_password_in_its_environment_and_only_the_privileges(fake_host: FakeHost) -> None:
    router = add_router(fake_host, "--password", "secret", HostConfig={"Privileged": True, "PidMode": "host"})
    router.sibling("copy", ["--port=7000"], {"NetworkMode": "none"})
    body = json.loads(fake_host.docker.changes[1].removeprefix("POST /containers/create?name=copy "))
    assert (body["Cmd"], body["Env"]) == (["--port=7000"], ["WEAVE_PASSWORD=secret", "CHECKPOINT_DISABLE=1"])
    assert {key: value for key, value in body["HostConfig"].items() if value} == {
        "Privileged": True,
        "NetworkMode": "none",
    }
