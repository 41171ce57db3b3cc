"""Launches and inspects an agent under a real systemd. The `host` fixture provides the machine."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.systemd_host import SystemdHost, eventually

NAME = ("--name", "7e:00:00:00:0f:01")
OPTIONS = (*NAME, "--ipalloc-init", "consensus=1", "--dns-listen-address", "127.0.0.1")
NO_DOCKER = (*OPTIONS, "--docker-api=")
"""Options for tests that do not need Docker; they halve the agent's startup time."""
PASSWORD, PEER = "correct horse", "198.18.0.2"
NEIGHBOUR = ("nsenter", "--net=/run/netns/neighbour", "env", "WEAVE_RUNTIME_DIR=/run/b", "WEAVE_DATA_DIR=/run/b/data")
"""Runs a command on a second host, whose agent is a plain daemon."""


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SystemdHost]:
    machine = SystemdHost(tmp_path / "disk")
    machine.boot()
    try:
        yield machine
    finally:
        machine.crash()


def launch(host: SystemdHost, *args: str, env: tuple[str, ...] = ()) -> str:
    """Launch an agent; return its process id."""
    result = host.do("weave", "launch", *args, env=env)
    assert result.returncode == 0, result.stderr
    return result.stdout.strip()


def report(host: SystemdHost) -> dict[str, object]:
    return dict(json.loads(host.run("weave", "report"))["Router"])


def is_enabled(host: SystemdHost) -> bool:
    return host.run("systemctl", "is-enabled", "weave") == "enabled"


def targets(host: SystemdHost) -> list[str]:
    return host.run("weave", "status", "targets").split()


def reboot(host: SystemdHost) -> None:
    host.crash()
    host.boot()
    eventually(lambda: host.run("systemctl", "is-active", "weave") == "active")


def run(host: SystemdHost, *args: str) -> str:
    result = host.do(*args)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()
