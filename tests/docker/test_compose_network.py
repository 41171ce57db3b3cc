"""Tests Docker Compose without Swarm, on an external network that weavenet's Docker plugin creates on every host."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.plugin_host import PluginHost, plugin_lab
from tests.docker.plugin_host import no_leaks as no_leaks
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME
from tests.support.docker_daemon import pytestmark as docker_marks
from tests.support.labs import quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = [
    *docker_marks,
    pytest.mark.skipif(shutil.which("docker-compose") is None, reason="docker-compose is not installed"),
]
FILE = """
version: "2.4"
services:
  {service}:
    image: {image}
    command: sleep 1000
    stop_signal: KILL
    dns: 172.17.0.1
    dns_search: weave.local
networks:
  default:
    external:
      name: weave
"""


def compose(host: PluginHost, *args: str) -> str:
    """Run docker-compose directly against a host's daemon, and return its output."""
    result = subprocess.run(
        ("docker-compose", "-p", "shop", "-f", str(host.work_dir / "docker-compose.yml"), *args),
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "DOCKER_HOST": host.socket, "PYTHONPATH": ""},
        timeout=TIMEOUT_S,
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[PluginHost, PluginHost]]:
    work_dirs = {host: tmp_path_factory.mktemp(host) for host in "AB"}
    text = plugin_lab(f"{NAME}ng", work_dirs, "0.0.0.0:53")
    with quiet_lab(text) as lab:
        daemons = [PluginHost(lab, host, work_dir) for host, work_dir in work_dirs.items()]
        try:
            for docker, service in zip(daemons, ("web", "client"), strict=True):
                file = Path(docker.work_dir / "docker-compose.yml")
                file.write_text(FILE.format(service=service, image=IMAGE))
                eventually(lambda: docker.try_to("network", "inspect", "weave").returncode == 0)  # noqa: B023
            yield daemons[0], daemons[1]
        finally:
            for docker in daemons:
                docker.end()


def test_compose_services_on_the_plugin_network_resolve_and_reach_each_other(
    pair: tuple[PluginHost, PluginHost],
) -> None:
    host_a, host_b = pair
    compose(host_a, "up", "-d", "--scale", "web=2")
    compose(host_b, "up", "-d")
    names = host_a("ps", "--format", "{{.Names}}").split()
    expected = {host_a.address(name) for name in names}
    assert len(expected) == 2
    eventually(lambda: set(host_b.weave("dns-lookup", "web").stdout.split()) == expected)
    output = compose(host_b, "exec", "-T", "client", "busybox", "nslookup", "web.weave.local")
    assert set(re.findall(r"Address(?: \d)?:\s+(10\.\d+\.\d+\.\d+)", output)) == expected
    assert "3 packets received" in compose(host_b, "exec", "-T", "client", "ping", "-c3", "-W2", "web")
    host_a("rename", names[0], "other")
    eventually(lambda: host_b.weave("dns-lookup", "other").stdout.strip() == host_a.address("other"))
    assert host_b.weave("dns-lookup", names[0]).stdout == ""
    host_a("rm", "-f", "other")
    eventually(lambda: len(host_b.weave("dns-lookup", "web").stdout.split()) == 1)
    assert host_a("inspect", "-f", "{{.State.Running}}", names[1]) == "true"
