"""Tests the options of the Docker plugin."""

import socket
from pathlib import Path

import pytest

from adapters.shared.options.docker_plugin import PluginOptions
from adapters.shared.options.settings import parse

NAME = ("--name", "7e:21:4a:70:2f:45")


def test_plugin_uses_the_docker_unix_socket_even_if_docker_host_is_tcp(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    docker_host = f"unix://{tmp_path}/docker.sock"
    monkeypatch.setattr("adapters.shared.options.docker_plugin.DOCKER_ADDRESS", docker_host)
    env = {"DOCKER_HOST": "tcp://127.0.0.1:2375"}
    assert parse(NAME, env).of(PluginOptions) is None
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{tmp_path}/docker.sock")
        settings = parse(NAME, env)
    plugin = settings.of(PluginOptions)
    assert plugin is not None
    assert settings.proxy is not None
    assert (plugin.docker, settings.proxy.docker) == (docker_host, env["DOCKER_HOST"])
    assert settings.proxy.listen == ("tcp://127.0.0.1:12375",)


def test_the_replica_learns_whether_the_driver_for_named_networks_runs() -> None:
    assert parse((*NAME, "--plugin=true"), {}).config.has_plugin
    assert not parse((*NAME, "--plugin=false"), {}).config.has_plugin
    assert not parse((*NAME, "--plugin=true", "--plugin-mesh-socket=/run/other.sock"), {}).config.has_plugin
