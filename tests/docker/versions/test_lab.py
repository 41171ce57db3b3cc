"""Tests labs with Docker, with the oldest Docker and Compose. `test_debian_package.py` has the newest ones."""

from collections.abc import Iterator

import pytest

from tests.docker.versions.both_dockers import docker_host
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.docs.lab_tutorial import LAB, REMAINS, run_tutorial, used_namespaces
from tests.support import debian_root
from tests.support.busybox import IMAGE
from tests.support.docker_host import DockerHost, eventually
from tests.support.download_cache import UnavailableError

WEAVE_LAB = ("weave", "lab", "--lab", LAB)
PROJECT = f"""
services:
  job: {{image: "{IMAGE}", command: "sh -c 'echo lab >/real/file'", volumes: ["../real:/real"], profiles: [jobs]}}
"""
LAB_FILE = """
lab = {name = "file", docker = true, names = true}
host = [{name = "A"}]
container = [{host = "A", name = "probe", attach = true}]
"""


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DockerHost]:
    try:
        compose = debian_root.compose()
    except UnavailableError as error:
        pytest.skip(f"labs with Docker are not tested: {error}")
    with docker_host("installed", tmp_path_factory.mktemp("machine")) as host:
        host("sh", "-c", 'mkdir -p ~/.docker && ln -s "$0" ~/.docker/cli-plugins', str(compose.parent))
        yield host


def write(machine: DockerHost, path: str, text: str) -> None:
    machine("install", "-D", "/dev/stdin", path, data=text.encode())


def with_dockerd(machine: DockerHost, script: str) -> tuple[str, ...]:
    """Return the prefix for a command that finds this script as `dockerd`."""
    write(machine, "/opt/fake/dockerd", f"#!/bin/sh\n{script}\n")
    return ("sh", "-c", 'PATH=/opt/fake:$PATH exec "$@"', "sh")


@pytest.mark.nightly("a long guide")
def test_tutorial_leaves_the_machines_docker_and_agent_unchanged(machine: DockerHost) -> None:
    run_tutorial(machine)


def test_writable_mount_outside_the_project_needs_force(machine: DockerHost) -> None:
    write(machine, "/opt/app/compose.yaml", PROJECT)
    write(machine, "/opt/lab.toml", LAB_FILE)
    up = (*WEAVE_LAB, "up", "--project=/opt/app", "/opt/lab.toml")
    try:
        assert "  job: /opt/real\n" in machine.try_run(*up).stderr
        machine(*up, "--force")
        machine(*WEAVE_LAB, "exec", "A.probe", "ping", "-c1", "probe")
        assert "neither a file nor an image" in machine.try_run(*WEAVE_LAB, "load", "missing").stderr
        assert "/opt/lab.toml failed on A" in machine.try_run(*WEAVE_LAB, "load", "/opt/lab.toml").stderr
        machine("docker", "save", "--output=/run/image.tar", IMAGE)
        machine(*WEAVE_LAB, "load", "/run/image.tar")
        machine(*WEAVE_LAB, "exec", "A", "docker", "compose", "run", "-T", "job")
        assert machine("cat", "/opt/real/file") == "lab"
    finally:
        machine(*WEAVE_LAB, "down", LAB)


def test_missing_or_failing_daemon_is_reported_and_leaves_nothing(machine: DockerHost) -> None:
    up = (machine("which", "weave"), *WEAVE_LAB[1:], "up", "--docker", "A")
    failed = machine.try_run(*with_dockerd(machine, "echo no storage driver; exit 1"), *up)
    assert "Docker cannot start on A" in failed.stderr
    assert "no storage driver" in failed.stderr
    assert "dockerd is not in PATH" in machine.try_run("env", "PATH=/nowhere", *up).stderr
    assert machine("sh", "-c", REMAINS) == ""


def test_down_removes_what_a_killed_up_has_left(machine: DockerHost) -> None:
    before = used_namespaces(machine)
    up = (*with_dockerd(machine, "echo waiting; sleep infinity"), *WEAVE_LAB, "up", "--docker", "A")
    pid = machine("sh", "-c", '"$@" >/dev/null 2>&1 & echo $!', "sh", *up)
    eventually(lambda: machine.succeeds("grep", "waiting", f"/run/weavenet-lab/{LAB}/A/docker.log"))
    machine("kill", "-KILL", pid)
    machine("weave", "lab", "down")
    assert machine("sh", "-c", REMAINS) == ""
    assert used_namespaces(machine) == before
