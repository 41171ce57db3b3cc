"""`weave attach` with containers of a real Docker daemon, by name and by id."""

import json
import re
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab
from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

TWO = lab_file(NAME, "AB", launch=consensus(2), attached=("B.b1",))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with quiet_lab(TWO) as running_lab:
        yield running_lab


@pytest.fixture(scope="module")
def docker(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Docker]:
    daemon = Docker(lab, "A", tmp_path_factory.mktemp("docker"))
    yield daemon
    daemon.end()


@pytest.mark.quick
def test_a_container_is_attached_by_name_and_listed_by_id(lab: Lab, docker: Docker) -> None:
    container = docker("run", "-d", "--net=none", "--name", "web", IMAGE, "sleep", "1000")
    result = docker.weave("attach", "web")
    assert result.returncode == 0, result.stderr
    address = result.stdout.strip()
    assert docker.weave("attach", container[:12]).stdout.strip() == address, "attaching by ID returns the same address"
    ps_output = docker.weave("ps").stdout
    assert re.search(rf"^{container[:12]} [0-9a-f:]{{17}} {address}/12$", ps_output, re.M), ps_output
    output = lab.run("B.b1", "ip", "-4", "-o", "addr", "show", "dev", "ethwe").stdout
    other = output.split("inet ")[1].split("/")[0]
    assert "3 packets received" in docker("exec", "web", "ping", "-c3", "-W2", other)
    docker("run", "-d", "--net=container:web", "--name", "side", IMAGE, "sleep", "1000")
    assert docker.weave("ps", "side").stdout == docker.weave("ps", "web").stdout.replace("web", "side") != ""
    assert docker.weave("dns-add", "side", "-h", "side.weave.local").stderr == ""
    assert docker.weave("dns-lookup", "side").stdout.strip() == address
    assert docker.weave("attach", "side").stdout.strip() == address, "they share the interface"
    assert docker.weave("attach", "10.2.1.5/24", "side").stdout == "10.2.1.5\n"
    assert "10.2.1.5/24" in docker("exec", "web", "ip", "addr")
    assert docker.weave("detach", "10.2.1.5/24", "side").stdout == "10.2.1.5\n"
    assert docker.weave("detach", "web").stdout.strip() == address
    assert "ethwe" not in docker("exec", "web", "ip", "link")


def test_stopped_container_is_detached_and_gets_its_address_back_on_reattach(docker: Docker) -> None:
    container = docker("run", "-d", "--net=none", "--name", "job", IMAGE, "sleep", "1000")
    first = docker.weave("attach", "job").stdout.strip()
    docker("kill", "job")
    refused = docker.weave("attach", "job")
    assert refused.returncode == 1
    assert "not running" in refused.stderr
    eventually(lambda: container[:12] not in docker.weave("ps").stdout)
    docker("start", "job")
    assert docker.weave("attach", "job").stdout.strip() == first, "its address stayed reserved"


def test_attaching_a_host_network_container_is_rejected(docker: Docker) -> None:
    docker("run", "-d", "--net=host", "--name", "shared", IMAGE, "sleep", "1000")
    refused = docker.weave("attach", "shared")
    assert refused.returncode == 1
    assert "host network namespace" in refused.stderr


def test_attach_rewrites_etc_hosts_and_ps_lists_the_container_by_name(docker: Docker) -> None:
    name = "a-rather-long-name"
    docker("run", "-d", "--net=none", "--name", name, "--hostname", "job.example", IMAGE, "sleep", "1000")
    result = docker.weave("attach", "--rewrite-hosts", "--add-host", "db:10.9.9.9", name)
    assert (result.returncode, result.stderr) == (0, "")
    address = result.stdout.strip()
    assert re.fullmatch(rf"{name[:12]} [0-9a-f:]{{17}} {address}/12\n", docker.weave("ps", name, "nobody").stdout)
    hosts = docker("exec", name, "cat", "/etc/hosts")
    assert f"{address:<15} job.example job\n" in hosts
    assert "10.9.9.9        db\n" in hosts
    assert docker("exec", name, "hostname", "-i").split()[0] == address


def test_cli_output_shows_container_names_instead_of_ids(docker: Docker) -> None:
    docker("run", "-d", "--net=none", "--name", "shown", IMAGE, "sleep", "1000")
    assert docker.weave("detach", "shown").stderr.startswith("shown has no interface ethwe on the network")
    address = docker.weave("attach", "shown").stdout.strip()
    (entry,) = json.loads(docker.weave("ps", "--json", "shown").stdout)
    assert (entry["Container"], entry["Addresses"]) == ("shown", [f"{address}/12"])
    why = docker.weave("why", address).stdout
    assert why.startswith(f"{address} is held by shown on A\n")
    outputs = (why, *(docker.weave(*args.split()).stdout for args in ("why shown", f"at -0s why {address}")))
    assert not re.search("[0-9a-f]{64}", "".join(outputs))
    assert docker.weave("completion", "--words", "attach", "sho").stdout == "shown\tcontainer\n"


def test_attach_bridge_connects_a_docker_bridge_to_the_overlay(
    lab: Lab, docker: Docker, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = ("--subnet", "172.30.0.0/16", "-o", "com.docker.network.bridge.name=dbridge")
    docker("network", "create", "--driver=bridge", *options, "other")
    docker("run", "-d", "--net=other", "--ip=172.30.0.7", "--name", "inside", IMAGE, "sleep", "1000")
    monkeypatch.setenv("DOCKER_BRIDGE", "dbridge")
    bridge_ip = docker.weave("docker-bridge-ip")
    assert (bridge_ip.returncode, bridge_ip.stdout) == (0, "172.30.0.1")
    assert docker.weave("attach-bridge").returncode == 0
    path = str(lab.namespace("B", "b1").path)
    assert lab.run("B", "weave", "attach", "172.30.0.9/16", path, timeout_s=TIMEOUT_S).returncode == 0
    assert "3 packets received" in docker("exec", "inside", "ping", "-c3", "-W5", "172.30.0.9")
    assert docker("exec", "inside", "ip", "neigh", "show", "172.30.0.9") != "", "no router is between them"
    docker("rm", "-f", "inside")
    docker("network", "rm", "other")
