"""Follows the advice of `weave doctor` for a container that was attached without its labels."""

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared.agent_client import send_request
from tests.docker.plugin_host import PluginHost, plugin_lab
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.labs import quiet_lab
from tests.support.waiting import eventually

LAB = f"{NAME}l"
CONTROL = Path(f"/run/weavenet-lab/{LAB}/A/run/control.sock")
POLICY = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "db", "namespace": "shop"},
    "spec": {"podSelector": {"matchLabels": {"app": "db"}}},
}


@pytest.fixture
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PluginHost]:
    work_dirs = {host: tmp_path_factory.mktemp(host) for host in "AB"}
    with quiet_lab(plugin_lab(LAB, work_dirs)) as lab:
        daemon = PluginHost(lab, "A", work_dirs["A"])
        try:
            yield daemon
        finally:
            daemon.end()


def run_attach(docker: PluginHost, *args: str) -> None:
    result = docker.weave("attach", *args)
    assert (result.returncode, result.stderr) == (0, "")


def is_reachable(docker: PluginHost, address: str) -> bool:
    return docker.try_to("exec", "client", "ping", "-c1", "-W1", address).returncode == 0


@pytest.mark.nightly("the doctor's advice, which unit tests also check")
def test_advised_command_adds_the_labels_and_keeps_the_addresses(docker: PluginHost, tmp_path: Path) -> None:
    run = ("run", "-d", "--net=none", "--stop-signal=KILL", "--label=weave.namespace=shop")
    docker(*run, "--name=client", IMAGE, "sleep", "1000")
    run_attach(docker, "10.2.1.6/24", "client")
    container = docker(*run, "--name=db", "--label=app=db", IMAGE, "sleep", "1000")
    netns = f"/proc/{docker('inspect', '-f', '{{.State.Pid}}', 'db')}/ns/net"
    addresses = [("address", "10.2.1.7/24"), ("address", "net:10.40.0.0/24")]
    send_request(
        CONTROL, "POST", "/attach", [("container", container), ("ifname", "ethwe"), ("netns", netns), *addresses]
    )
    (tmp_path / "policy.json").write_text(json.dumps(POLICY))
    assert docker.weave("policy", "apply", str(tmp_path / "policy.json")).returncode == 0
    before = docker.weave("ps", "db").stdout
    eventually(lambda: is_reachable(docker, "10.2.1.7"))

    advice = re.findall(r"run 'weave attach (.* db)'; that moves it from .* to shop", docker.weave("doctor").stdout)
    assert len(advice) == 1
    run_attach(docker, *shlex.split(advice[0]))

    eventually(lambda: not is_reachable(docker, "10.2.1.7"))
    assert docker.weave("ps", "db").stdout == before
    assert "without its labels" not in docker.weave("doctor").stdout
