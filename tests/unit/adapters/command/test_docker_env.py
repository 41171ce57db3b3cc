"""Tests the settings that `weave env` and `weave config` print for a Docker client."""

import pytest

from adapters.command import docker_env
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal

PROXY = "unix:///var/run/weave/weave.sock"


@pytest.mark.parametrize(
    ("env", "host"),
    [
        ({}, "127.0.0.1"),
        ({"DOCKER_HOST": "unix:///var/run/docker.sock"}, "127.0.0.1"),
        ({"DOCKER_HOST": "tcp://[fd00::1]:2375"}, "[fd00::1]"),
        ({"DOCKER_HOST": "tcp://a:2375", "DOCKER_CLIENT_HOST": "tcp://b:2375"}, "b"),
        ({"DOCKER_CLIENT_HOST": "tcp://b:2375", "PROXY_HOST": "c"}, "c"),
    ],
)
def test_wildcard_address_becomes_the_host_that_the_client_uses(env: dict[str, str], host: str) -> None:
    assert docker_env.address_for("tcp://0.0.0.0:12375", env) == f"tcp://{host}:12375"


def test_second_env_keeps_the_original_docker_host_for_the_restore() -> None:
    assert docker_env.exports(PROXY, {}) == f"export DOCKER_HOST={PROXY} ORIG_DOCKER_HOST="
    shell = {"DOCKER_HOST": PROXY, "ORIG_DOCKER_HOST": ""}
    assert docker_env.exports(PROXY, shell) == f"export DOCKER_HOST={PROXY}"
    assert docker_env.restored(shell) == "DOCKER_HOST="
    assert docker_env.restored({"DOCKER_HOST": PROXY}) is None


def test_config_prints_the_first_address_of_the_proxy(fake_host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    fake_host.agent.responses["GET /proxyaddrs"] = f"{PROXY}\ntcp://0.0.0.0:12375\n"
    assert docker_env.config([]) == 0
    assert capsys.readouterr() == (f"-H={PROXY}\n", "")


def test_env_without_a_proxy_gives_eval_nothing_to_run(fake_host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    fake_host.agent.responses["GET /proxyaddrs"] = Refusal(400, "no proxy")
    assert docker_env.env([]) == 0
    out, err = capsys.readouterr()
    assert out == ""
    assert "weave set --proxy=true" in err
