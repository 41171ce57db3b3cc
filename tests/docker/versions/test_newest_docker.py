"""Tests the Docker proxy and plugin on two hosts with Debian sid's Docker, nftables and C library."""

import json
import os
import subprocess
from collections.abc import Iterator

import pytest

from tests.docker.versions.newest_docker import ADDRESSES, create_linked_namespaces
from tests.docker.versions.newest_docker import pytestmark as pytestmark
from tests.support import debian_root
from tests.support.busybox import IMAGE, busybox_image
from tests.support.docker_host import PROXY, eventually
from tests.support.download_cache import UnavailableError
from tests.support.root_host import RootHost, shipped_python

NAME = f"wnr{os.getpid()}"
Hosts = tuple[RootHost, RootHost]


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Two hosts that are connected by a veth pair, each with a Docker daemon, an image and an agent."""
    try:
        root = debian_root.newest_docker()
        python = shipped_python()
    except UnavailableError as error:
        pytest.skip(f"NOTHING IS TESTED WITH THE NEWEST DOCKER: {error}")
    names = (f"{NAME}a", f"{NAME}b")
    machines: list[RootHost] = []
    try:
        create_linked_namespaces(*names)
        for name in names:
            machines.append(RootHost(name, root, python, tmp_path_factory.mktemp(name)))
            machines[-1].spawn("dockerd", log=tmp_path_factory.getbasetemp() / f"{name}.log")
        for host, other in zip(machines, reversed(ADDRESSES), strict=True):
            eventually(lambda host=host: host.try_run("docker", "version").returncode == 0)
            host("docker", "import", "-", IMAGE, data=busybox_image())
            host("weave", "launch", "--ipalloc-init", "consensus=2", other)
        yield machines[0], machines[1]
    finally:
        for host in machines:
            host.power_off()
        for name in names:
            subprocess.run(("ip", "netns", "delete", name), check=False)


def pings(host: RootHost, container: str, target: str) -> bool:
    """Return whether a container can ping a target."""
    return host.try_run("docker", "exec", container, "ping", "-c1", "-W2", target).returncode == 0


def test_containers_started_through_the_proxy_find_each_other_by_name(hosts: Hosts) -> None:
    a, b = hosts
    for host, name in ((a, "web"), (b, "client")):
        host("docker", "-H", PROXY, "run", "-d", "--name", name, IMAGE, "sleep", "1000")
    assert a("docker", "-H", PROXY, "exec", "web", "hostname", "-f") == "web.weave.local"
    eventually(lambda: pings(b, "client", "web"))
    eventually(lambda: pings(a, "web", "client.weave.local"))
    a("docker", "-H", PROXY, "restart", "-t0", "web")
    eventually(lambda: pings(b, "client", "web"))


def test_the_plugins_network_spans_both_hosts(hosts: Hosts) -> None:
    a, b = hosts
    for host, name in ((a, "one"), (b, "two")):
        host("docker", "run", "-d", "--net=weave", "--name", name, IMAGE, "sleep", "1000")
    template = "{{.NetworkSettings.Networks.weave.IPAddress}}"
    address = b("docker", "inspect", "-f", template, "two")
    eventually(lambda: pings(a, "one", address))


def test_pruned_plugin_network_is_recreated_and_names_resolve_at_start(hosts: Hosts) -> None:
    a, _ = hosts
    a("docker", "run", "-d", "--net=weave", "--stop-timeout=0", "--name", "old", IMAGE, "sleep", "1000")
    a("docker", "stop", "old")
    a("docker", "rm", "-f", "one")
    assert "weave" in a("docker", "network", "prune", "-f").split()
    eventually(lambda: a.try_run("docker", "start", "old").returncode == 0)
    server = a("weave", "dns-args").removeprefix("--dns=").split()[0]
    lookups = f"nslookup own.weave.local {server} && nslookup host.weave.local {server}"
    a("docker", "run", "--rm", "--net=weave", "--name=own", "--hostname=host.weave.local", IMAGE, "sh", "-c", lookups)


def test_newest_containerd_attaches_containers_through_cni(hosts: Hosts) -> None:
    a, b = hosts
    a("weave", "setup-cni")
    # Docker's own containerd serves other clients, too.
    ctr = ("ctr", "-a", "/run/docker/containerd/containerd.sock")
    assert " 2." in a("ctr", "--version")
    a("sh", "-c", f"docker save {IMAGE} | {' '.join(ctr)} images import -")
    address = b("weave", "expose").partition("/")[0]
    a(*ctr, "run", "--rm", "--cni", f"docker.io/{IMAGE}", "cni", "/bin/ping", "-c1", "-w60", address)


def test_doctor_reports_no_problems_with_the_newest_docker(hosts: Hosts) -> None:
    assert hosts[0].try_run("weave", "doctor").returncode == 0
    for host in hosts:
        findings = json.loads(host.try_run("weave", "doctor", "--json").stdout)
        assert {item["verdict"] for item in findings if item["what"] == "firewall"} == {"ok"}, findings


@pytest.mark.nightly("a further reason for a failed start")
def test_container_start_fails_with_the_cause_if_ipalloc_ranges_differ(hosts: Hosts) -> None:
    _, b = hosts
    b("docker", "rm", "-f", "client", "two")
    b("weave", "reset", "--force")
    b("weave", "launch", "--name", "7e:00:00:00:09:03", "--ipalloc-range", "10.99.0.0/16", ADDRESSES[0])
    for args in (("-H", PROXY, "run"), ("run", "--net=weave")):
        refused = b.try_run("docker", *args, "-d", IMAGE, "sleep", "1000")
        assert refused.returncode != 0
        assert "launched with different --ipalloc-range" in refused.stderr
    assert b("docker", "ps", "-q") == ""
