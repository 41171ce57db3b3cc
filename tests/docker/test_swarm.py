"""Tests the managed Docker plugin on a three-node swarm: containers and services communicate across hosts."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from tests.docker.image_world import BUILD_TIMEOUT_S, ROOT
from tests.docker.swarm_world import SwarmHost, Switch
from tests.docs.examples import FENCE
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as requirements
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly("another mode of Docker or of the launch"), *requirements]
PLUGIN = "weavenet/net-plugin"
NETWORK = "across"
COUNT = 3
BLOCKS = [text for _, _, text in FENCE.findall((ROOT / "docs/how-to/swarm.md").read_text())]


@pytest.fixture(scope="module")
def swarm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[SwarmHost]]:
    build = subprocess.run(
        (sys.executable, "packaging/docker_plugin.py"),
        cwd=ROOT,
        capture_output=True,
        timeout=BUILD_TIMEOUT_S,
        check=False,
    )
    assert build.returncode == 0, build.stderr
    directory = tmp_path_factory.mktemp("swarm")
    switch = Switch(f"wns{os.getpid()}")
    hosts: list[SwarmHost] = []
    try:
        hosts.append(first := SwarmHost(switch, 1, directory))
        first.wait()
        first.docker("plugin", "create", PLUGIN, str(ROOT / "build" / "docker-plugin"))
        for number in range(2, COUNT + 1):
            hosts.append(SwarmHost(switch, number, directory, template=first))
        with ThreadPoolExecutor() as pool:
            list(pool.map(_install, hosts, range(1, COUNT + 1)))
        first.docker("swarm", "init", "--advertise-addr", first.address)
        token = first.docker("swarm", "join-token", "-q", "worker")
        for host in hosts[1:]:
            host.docker("swarm", "join", "--token", token, "--advertise-addr", host.address, f"{first.address}:2377")
        first.docker("network", "create", "--driver", f"{PLUGIN}:latest", "--attachable", NETWORK)
        yield hosts
    finally:
        with ThreadPoolExecutor() as pool:
            list(pool.map(SwarmHost.remove, hosts))
        switch.remove()


def test_swarm_agents_discover_each_other_and_form_a_full_mesh(swarm: list[SwarmHost]) -> None:
    eventually(lambda: _is_full_mesh(swarm))


def test_containers_on_an_attachable_network_reach_each_other(swarm: list[SwarmHost]) -> None:
    eventually(lambda: _is_full_mesh(swarm))
    for number, host in enumerate(swarm):
        host.docker("run", "-d", "--net", NETWORK, "--name", f"box{number}", IMAGE, "sleep", "1000")
    for number, host in enumerate(swarm):
        other = f"box{(number + 1) % COUNT}"
        output = host.docker("exec", f"box{number}", "ping", "-c3", "-W5", other)
        assert " 0% packet loss" in output, f"by name, from {number} to {other}"
    for number, host in enumerate(swarm):
        host.docker("rm", "-f", f"box{number}")


def test_tasks_of_a_service_reach_each_other(swarm: list[SwarmHost]) -> None:
    eventually(lambda: _is_full_mesh(swarm))
    first = swarm[0]
    options = (
        "--endpoint-mode",
        "dnsrr",
        "--no-resolve-image",
        "--stop-signal",
        "KILL",
        "--mode",
        "global",
        "--detach",
    )
    first.docker("service", "create", "--name", "web", "--network", NETWORK, *options, IMAGE, "sleep", "1000")
    eventually(lambda: all(_tasks(host) for host in swarm))
    addresses = [_address(host) for host in swarm]
    assert len(set(addresses)) == COUNT
    for host in swarm:
        for address in addresses:
            assert " 0% packet loss" in host.docker("exec", _tasks(host)[0], "ping", "-c2", "-W5", address)
    # Docker daemons propagate DNS names to each other asynchronously.
    lookup = ("docker", "exec", _tasks(first)[0], "nslookup", "web", "127.0.0.11")
    eventually(lambda: all(address in first.try_run(*lookup).stdout for address in addresses))
    first.docker("service", "rm", "web")
    eventually(lambda: not any(_tasks(host) for host in swarm))


def test_manuals_stack_works_while_the_plugin_is_changed_and_upgraded(swarm: list[SwarmHost]) -> None:
    first, second, _ = swarm
    stack = yaml.safe_load(_block("endpoint_mode"))
    stack["services"]["web"] |= {"image": IMAGE, "command": "httpd -f -h /www", "stop_signal": "SIGKILL"}
    first.docker("stack", "deploy", "--resolve-image=never", "-c", "-", "shop", data=json.dumps(stack).encode())
    eventually(lambda: all(_tasks(host, "shop_web") for host in swarm))
    (task,), address = _tasks(second, "shop_web"), _address(first, "shop_web")
    eventually(lambda: second.succeeds("busybox", "wget", "-qO-", f"http://{first.address}:8080"))
    for steps in ("", _block("disable --force"), _block("rm --force")):
        # The name is this host's own setting.
        steps = steps.replace("LOG_LEVEL=debug", "LOG_LEVEL=debug 'EXTRA_ARGS=--name 7e:00:00:00:0e:02'")
        second("sh", "-ec", f"cd {ROOT / 'build'}\n{steps}")
        eventually(lambda: _is_full_mesh(swarm))
        eventually(lambda: second.succeeds("docker", "exec", task, "ping", "-c1", "-W1", address))
        eventually(lambda: second.succeeds("docker", "run", "--rm", "--net", NETWORK, IMAGE, "wget", "-qO-", "web"))
    first.docker("stack", "rm", "shop")
    eventually(lambda: not any(_tasks(host, "shop_web") for host in swarm))


def test_managed_plugin_works_after_a_docker_daemon_restart(swarm: list[SwarmHost]) -> None:
    first, second, _ = swarm
    second.restart_daemon()
    eventually(lambda: _status(second).count(" established ") == COUNT - 1)
    first.docker("run", "-d", "--net", NETWORK, "--name", "here", IMAGE, "sleep", "1000")
    eventually(lambda: _has_started(second, "there"))
    assert " 0% packet loss" in second.docker("exec", "there", "ping", "-c3", "-W5", "here")
    first.docker("rm", "-f", "here")
    second.docker("rm", "-f", "there")
    for host in swarm:
        eventually(lambda host=host: "vethwepl" not in host.try_run("ip", "-br", "link").stdout)  # type: ignore[misc]


def _install(host: SwarmHost, number: int) -> None:
    """Enable the plugin before the swarm exists, because the scheduler refreshes its plugin list only periodically."""
    if number > 1:
        host.wait()
    # All hosts share this machine's ID, so each needs an explicit peer name.
    host.docker("plugin", "set", PLUGIN, f"EXTRA_ARGS=--name 7e:00:00:00:0e:0{number}")
    # Docker allows a plugin 30 seconds to start, which a busy machine may exceed.
    eventually(lambda: host.try_run("docker", "plugin", "enable", PLUGIN).returncode == 0)


def _block(words: str) -> str:
    """Return the block of the manual that contains some words."""
    return next(text for text in BLOCKS if words in text)


def _has_started(host: SwarmHost, name: str) -> bool:
    """Start a container, first removing any that an earlier failed attempt left behind."""
    host.try_run("docker", "rm", "-f", name)
    return host.try_run("docker", "run", "-d", "--net", NETWORK, "--name", name, IMAGE, "sleep", "1000").returncode == 0


def _status(host: SwarmHost) -> str:
    weave = Path(sys.executable).parent / "weave"
    return host.try_run(str(weave), "status", "connections").stdout


def _is_full_mesh(swarm: list[SwarmHost]) -> bool:
    return all(_status(host).count(" established ") == COUNT - 1 for host in swarm)


def _tasks(host: SwarmHost, service: str = "web") -> list[str]:
    """Return the containers of the service on a host."""
    return host.docker("ps", "-q", "--filter", f"label=com.docker.swarm.service.name={service}").split()


def _address(host: SwarmHost, service: str = "web") -> str:
    address_format = f"{{{{(index .NetworkSettings.Networks {NETWORK!r}).IPAddress}}}}".replace("'", '"')
    return host.docker("inspect", "-f", address_format, _tasks(host, service)[0])
