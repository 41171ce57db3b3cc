"""Tests that Docker commands continue or wait, but never fail, while the agent or proxy crashes or is replaced."""

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import BARE, Proxied, proxies, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

TICKS = "i=0; while true; do i=$((i + 1)); echo $i; sleep 0.05; done"


def test_agent_upgrade_does_not_interrupt_running_or_new_docker_commands(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", TICKS)
    (proxy,) = proxies(docker)
    follower = start_client(docker, "logs", "-f", "job")
    exec_client = subprocess.Popen(
        ("docker", "-H", docker.proxy, "exec", "-i", "job", "cat"), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    upgrading = docker.lab.start("A", "weave", "upgrade", "--force")
    count = 0
    while upgrading.poll() is None:
        assert "ethwe" in run(docker, "--rm", BARE)
        count += 1
    assert upgrading.wait() == 0
    assert count
    assert proxies(docker) == [proxy], "a proxy of the same version is not replaced"
    assert exec_client.communicate(b"typed", TIMEOUT_S)[0] == b"typed"
    assert_still_streaming(docker, follower)


@pytest.mark.nightly("a further reason to replace the proxy")
def test_proxy_is_replaced_when_options_change_and_the_old_one_drains(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", TICKS)
    (first,) = proxies(docker)
    follower = start_client(docker, "logs", "-f", "job")
    kill_agent(docker)
    args = ["--name", "7e:00:00:00:0d:01", "--ipalloc-init", "consensus=1", "--proxy", "--plugin=false"]
    args += ["--docker-api", docker.direct, "--dns-listen-address", "127.0.0.1", "--docker-bridge", "lo"]
    args += ["--no-detect-tls", "-H", docker.proxy, "--rewrite-inspect"]
    try:
        assert docker.weave("launch", *args).returncode == 0
        assert len(proxies(docker)) == 2
        assert docker("inspect", "-f", "{{.NetworkSettings.IPAddress}}", "job"), "the new proxy responds"
        assert_still_streaming(docker, follower)
        eventually(lambda: first not in proxies(docker))
    finally:
        docker.weave("stop")
        assert not proxies(docker)
        docker.lab.launch("A")


def test_killed_proxy_is_restarted_without_refusing_connections(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    (proxy,) = proxies(docker)
    os.kill(int(proxy), signal.SIGKILL)
    assert "ethwe" in docker("exec", "job", "ip", "addr", "show", "ethwe")
    assert proxies(docker) != [proxy]


def test_docker_start_blocks_while_the_agent_is_down_and_then_succeeds(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "job", IMAGE, "sleep", "1000")
    kill_agent(docker)
    starting = subprocess.Popen(("docker", "-H", docker.proxy, "start", "job"))
    eventually(lambda: docker.run_direct("inspect", "-f", "{{.State.Running}}", "job") == "true")
    assert "/w/w" in docker.run_direct("top", "job"), "the shim waits for the network"
    assert starting.poll() is None
    docker.lab.launch("A")
    assert starting.wait(TIMEOUT_S) == 0
    assert "ethwe" in docker("exec", "job", "ip", "addr", "show", "ethwe")


def test_agent_crash_during_a_pending_docker_start_does_not_fail_it(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "held", IMAGE, "sleep", "1000")
    os.kill(agent_pid(docker), signal.SIGSTOP)
    starting = subprocess.Popen(("docker", "-H", docker.proxy, "start", "held"))
    eventually(lambda: docker.run_direct("inspect", "-f", "{{.State.Running}}", "held") == "true")
    kill_agent(docker)
    docker.lab.launch("A")
    assert starting.wait(TIMEOUT_S) == 0
    assert "ethwe" in docker("exec", "held", "ip", "addr", "show", "ethwe")


def start_client(docker: Proxied, *args: str) -> subprocess.Popen[str]:
    """Start a Docker client, and return it once it has printed its first line."""
    client = subprocess.Popen(("docker", "-H", docker.proxy, *args), stdout=subprocess.PIPE, text=True)
    assert client.stdout is not None
    assert client.stdout.readline() == "1\n"
    return client


def assert_still_streaming(docker: Proxied, follower: subprocess.Popen[str]) -> None:
    """Assert that a `docker logs -f` client has missed no line and is still receiving output."""
    assert follower.stdout is not None
    latest = int(docker.run_direct("logs", "--tail", "1", "job"))
    last_line = 1
    deadline = time.monotonic() + TIMEOUT_S
    while last_line <= latest:
        assert time.monotonic() < deadline
        number = int(follower.stdout.readline())
        assert number == last_line + 1
        last_line = number
    follower.kill()
    follower.wait()


def agent_pid(docker: Proxied) -> int:
    """Return the process id of the agent."""
    return int((Path(docker.lab.environment("A")["WEAVE_RUNTIME_DIR"]) / "weave.pid").read_text().split()[0])


def kill_agent(docker: Proxied) -> None:
    """Kill the agent with SIGKILL."""
    pid = agent_pid(docker)
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{pid}/fd").exists() or not list(Path(f"/proc/{pid}/fd").iterdir()))
