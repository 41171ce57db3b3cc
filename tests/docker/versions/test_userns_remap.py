"""The agent as a container of the newest Docker with userns-remap."""

import json
from pathlib import Path

import pytest

from tests.docker.image_world import agent_image
from tests.docker.versions.both_dockers import docker_host
from tests.docker.versions.newest_docker import pytestmark as requirements
from tests.support.busybox import IMAGE, busybox_image
from tests.support.root_host import PRODUCT

pytestmark = [pytest.mark.nightly("another mode of Docker or of the launch"), requirements]


def test_the_agent_runs_in_a_container_and_commands_wait_for_its_restart(tmp_path: Path) -> None:
    image_path = f"{PRODUCT}/build/{agent_image().name}"
    with docker_host("newest", tmp_path) as host:
        host.stop_docker()
        host("tee", "/etc/subuid", "/etc/subgid", data=b"daemon:200000:65536\n")
        host("sh", "-ec", "mkdir -p /etc/docker; cat >/etc/docker/daemon.json", data=b'{"userns-remap": "daemon"}')
        host.start_docker()
        host("docker", "import", "-", IMAGE, data=busybox_image())
        host("docker", "load", "-q", "-i", image_path)
        host("weave", "launch", "--container")
        host.proxied("run", "-d", "--name=web", IMAGE, "sleep", "1000")
        host("docker", "restart", "weave")
        assert json.loads(host("weave", "report"))["Version"]
        host.proxied("run", "--rm", IMAGE, "ping", "-c1", "-w60", "web")
        host("weave", "dns-add", "10.47.0.1", "-h", "elsewhere.weave.local")
        assert "10.47.0.1" in host("docker", "run", "--rm", "--net=weave", IMAGE, "nslookup", "-type=a", "elsewhere.")
