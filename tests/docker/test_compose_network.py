"""Tests Docker Compose without Swarm, on an external network that weavenet's Docker plugin creates on every host."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.test_plugin import Networked, plugin_lab
from tests.docker.test_plugin import nothing_is_left as nothing_is_left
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


def compose(host: Networked, *words: str) -> str:
    """Run docker-compose directly against a host's daemon, and return its output."""
    done = subprocess.run(
        ("docker-compose", "-p", "shop", "-f", str(host.folder / "docker-compose.yml"), *words),
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "DOCKER_HOST": host.socket, "PYTHONPATH": ""},
        timeout=TIMEOUT_S,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Networked, Networked]]:
    folders = {host: tmp_path_factory.mktemp(host) for host in "AB"}
    text = plugin_lab(f"{NAME}ng", folders, "0.0.0.0:53")
    with quiet_lab(text) as lab:
        made = [Networked(lab, host, folder) for host, folder in folders.items()]
        try:
            for docker, service in zip(made, ("web", "client"), strict=True):
                file = Path(docker.folder / "docker-compose.yml")
                file.write_text(FILE.format(service=service, image=IMAGE))
                eventually(lambda: docker.try_to("network", "inspect", "weave").returncode == 0)  # noqa: B023
            yield made[0], made[1]
        finally:
            for docker in made:
                docker.end()


def test_compose_services_on_the_plugin_network_resolve_and_reach_each_other(pair: tuple[Networked, Networked]) -> None:
    one, two = pair
    compose(one, "up", "-d", "--scale", "web=2")
    compose(two, "up", "-d")
    names = one("ps", "--format", "{{.Names}}").split()
    expected = {one.address(name) for name in names}
    assert len(expected) == 2
    eventually(lambda: set(two.weave("dns-lookup", "web").stdout.split()) == expected)
    shown = compose(two, "exec", "-T", "client", "busybox", "nslookup", "web.weave.local")
    assert set(re.findall(r"Address(?: \d)?:\s+(10\.\d+\.\d+\.\d+)", shown)) == expected
    assert "3 packets received" in compose(two, "exec", "-T", "client", "ping", "-c3", "-W2", "web")
    one("rename", names[0], "other")
    eventually(lambda: two.weave("dns-lookup", "other").stdout.strip() == one.address("other"))
    assert two.weave("dns-lookup", names[0]).stdout == ""
    one("rm", "-f", "other")
    eventually(lambda: len(two.weave("dns-lookup", "web").stdout.split()) == 1)
    assert one("inspect", "-f", "{{.State.Running}}", names[1]) == "true"
