"""Containers on a Docker network with a custom bridge name cannot reach the agent's peer port."""

import os
import socket

import pytest

from datapath.netns import run_in
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import Docker, pytestmark
from tests.support.labs import lab_file, quiet_lab
from tests.support.waiting import eventually

__all__ = ["pytestmark"]
SUBNET, GATEWAY = "172.30.0.0/24", "172.30.0.1"


def is_reachable(netns: str, port: int) -> bool:
    with run_in(netns, socket.socket) as client:
        client.settimeout(1)
        return client.connect_ex((GATEWAY, port)) in (0, 111)


def test_a_container_on_a_named_bridge_does_not_reach_the_agent(tmp_path_factory: pytest.TempPathFactory) -> None:
    with quiet_lab(lab_file(f"wnnb{os.getpid()}", "A", launch=None)) as lab:
        # The path of a socket has at most 104 bytes.
        docker = Docker(lab, "A", tmp_path_factory.mktemp("bridge"))
        try:
            assert docker.weave("launch", "--no-dns").returncode == 0
            docker("network", "create", "-o", "com.docker.network.bridge.name=shop", f"--subnet={SUBNET}", "shop")
            container = docker("run", "-d", "--net=shop", IMAGE, "sleep", "600")
            netns = f"/proc/{docker('inspect', '-f', '{{.State.Pid}}', container)}/ns/net"
            eventually(lambda: (is_reachable(netns, 6783), is_reachable(netns, 6785)) == (False, True))
        finally:
            docker.end()
