"""Tests the Docker network plugin (`docker run --net=weave`) with real Docker daemons on two hosts."""

import json
import os
import re
import signal
import time
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from tests.docker.plugin_host import PluginHost, plugin_lab
from tests.docker.plugin_host import no_leaks as no_leaks
from tests.docker.systemd_socket import socket_activated
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.labs import quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[PluginHost, PluginHost]]:
    work_dirs = {host: tmp_path_factory.mktemp(host) for host in "AB"}
    text = plugin_lab(f"{NAME}g", work_dirs)
    # The agents start first and wait for the daemons.
    with quiet_lab(text) as lab:
        daemons = [PluginHost(lab, host, work_dir) for host, work_dir in work_dirs.items()]
        try:
            for docker in daemons:
                eventually(lambda: docker.try_to("network", "inspect", "weave").returncode == 0)  # noqa: B023
            yield daemons[0], daemons[1]
        finally:
            for docker in daemons:
                docker.end()


def run(docker: Docker, name: str, *args: str) -> str:
    # As PID 1, sleep ignores SIGTERM.
    return docker("run", "-d", "--stop-timeout=1", "--name", name, *args, IMAGE, "sleep", "1000")


def test_plugin_containers_on_two_hosts_reach_each_other_and_get_dns_names(pair: tuple[PluginHost, PluginHost]) -> None:
    a, b = pair
    web = run(a, "web", "--net=weave", "--network-alias", "api.weave.local")
    run(b, "job", "--net=weave", "--hostname", "job.weave.local")
    address = a.address("web")
    for args, expected in (((), web[:12]), (("web",), "web")):
        assert re.search(rf"^{expected} [0-9a-f:]{{17}} {address}/", a.weave("ps", *args).stdout, re.M)
    assert a.pings("web", b.address("job"))
    assert b.pings("job", address)
    assert "224.0.0.0/4 dev ethwe0" in a("exec", "web", "ip", "route")
    assert "mtu" in a("exec", "web", "ip", "link", "show", "ethwe0")
    for name in ("web", "api", "job"):
        eventually(lambda: "10." in b.weave("dns-lookup", name).stdout)  # noqa: B023
    a("rename", "web", "other")
    eventually(lambda: address in b.weave("dns-lookup", "other").stdout)
    assert "10." not in b.weave("dns-lookup", "web").stdout


def test_custom_network_supports_subnet_ip_range_and_static_addresses(pair: tuple[PluginHost, PluginHost]) -> None:
    args = ("network", "create", "--driver", "weavemesh", "--ipam-driver", "weavemesh")
    options = ("--subnet", "10.40.1.0/24", "--ip-range", "10.40.1.128/25", "--gateway", "10.40.1.9")
    for docker in pair:
        docker(*args, *options, "--aux-address", "printer=10.40.1.10", "mine")
    a, b = pair
    run(a, "one", "--net=mine")
    run(b, "two", "--net=mine")
    run(a, "three", "--net=mine", "--ip", "10.40.1.7")
    allocated = [IPv4Address(a.address("one", "mine")), IPv4Address(b.address("two", "mine"))]
    assert allocated[0] != allocated[1]
    assert all(address in IPv4Network("10.40.1.128/25") for address in allocated)
    assert a.address("three", "mine") == "10.40.1.7"
    assert "10.40.1.0/24 dev ethwe0" in a("exec", "three", "ip", "route")
    assert "224.0.0.0/4" not in a("exec", "three", "ip", "route"), "the multicast route is opt-in"
    assert b.pings("two", "10.40.1.7")
    for taken in ("10.40.1.7", "10.40.1.10"):
        duplicate = b.try_to("run", "--rm", "--net=mine", "--ip", taken, IMAGE, "true")
        assert duplicate.returncode == 125
        assert taken in duplicate.stderr
    assert a.pings("one", "10.40.1.7")
    a("network", "disconnect", "mine", "three")
    assert not b.pings("two", "10.40.1.7")
    run(b, "four", "--net=mine", "--ip", "10.40.1.7")
    assert a.pings("one", "10.40.1.7"), "traffic goes to the new owner of the address"
    a("network", "connect", "--ip", "10.40.1.8", "mine", "three")
    assert b.pings("two", "10.40.1.8")
    for docker in pair:
        docker("rm", "-f", *docker("ps", "-aq").split())
        docker("network", "rm", "mine")


def test_own_names_resolve_at_start_and_the_default_subnet_can_be_reused(pair: tuple[PluginHost, PluginHost]) -> None:
    a, _ = pair
    host = a.weave("expose").stdout.partition("/")[0].strip()
    try:
        lookups = f"for name in own host api; do busybox nslookup $name.weave.local {host} || exit 1; done"
        options = ("--name", "own", "--hostname", "host.weave.local", "--network-alias", "api")
        output = a("run", "--rm", "--net=weave", *options, IMAGE, "sh", "-c", lookups)
        assert all(f"Name:\t{name}.weave.local" in output for name in ("own", "host", "api"))
        args = ("network", "create", "--driver", "weavemesh", "--ipam-driver", "weavemesh")
        refused = a.try_to(*args, "mine")
        # Docker 27 and later accept a subnet to which the host already has a route.
        assert refused.returncode == 0 or "--subnet 10.32.0.0/12" in refused.stderr
        a(*args, "--subnet", "10.32.0.0/12", "mine-too")
    finally:
        a.weave("hide")


def test_weave_network_is_recreated_after_docker_network_prune(pair: tuple[PluginHost, PluginHost]) -> None:
    a, b = pair
    run(a, "old", "--net=weave", "--network-alias", "api", "--ip", "10.32.9.9")
    run(b, "far", "--net=weave")
    a("kill", "old")
    before = a("network", "inspect", "-f", "{{.Id}}", "weave")
    assert "weave" in a("network", "prune", "-f").split()
    eventually(lambda: a.try_to("network", "inspect", "-f", "{{.Id}}", "weave").stdout.strip() not in ("", before))
    eventually(lambda: a.try_to("start", "old").returncode == 0)
    assert b.pings("far", "10.32.9.9")
    eventually(lambda: "10.32.9.9" in b.weave("dns-lookup", "api").stdout)


def test_agent_outage_fails_docker_run_without_retries_and_keeps_traffic_flowing(
    pair: tuple[PluginHost, PluginHost],
) -> None:
    a, b = pair
    run(a, "stays", "--net=weave")
    run(a, "goes", "--net=weave")
    run(b, "far", "--net=weave")
    pid = int((a.lab_directory / "run" / "weave.pid").read_text().split()[0])
    kill(pid)
    retries = a.plugin_retries()
    refused = a.try_to("run", "--rm", "--net=weave", IMAGE, "true")
    a("rm", "-f", "goes")
    assert a.plugin_retries() == retries
    assert "weave launch" in refused.stderr
    assert b.pings("far", a.address("stays"))
    a.lab.launch("A")
    eventually(lambda: b.pings("far", a.address("stays")))
    run(a, "new", "--net=weave")
    assert a.address("new") not in (a.address("stays"), b.address("far"))
    assert b.pings("far", a.address("new"))


def test_docker_restart_reconnects_containers_with_their_network_options(pair: tuple[PluginHost, PluginHost]) -> None:
    a, b = pair
    run(a, "always", "--net=weave", "--restart=always")
    run(b, "far", "--net=weave")
    retries = a.plugin_retries()
    a.restart()
    assert a.plugin_retries() == retries
    eventually(lambda: a("inspect", "-f", "{{.State.Running}}", "always") == "true")
    assert b.pings("far", a.address("always"))
    assert "224.0.0.0/4 dev ethwe0" in a("exec", "always", "ip", "route"), "the network's options are restored"
    eventually(lambda: a.address("always") in b.weave("dns-lookup", "always").stdout)


def test_plugin_does_not_start_a_stopped_socket_activated_daemon(
    pair: tuple[PluginHost, PluginHost], tmp_path: Path
) -> None:
    a, _ = pair
    a._daemon.terminate()
    a._daemon.wait(TIMEOUT_S)
    command, path = list(map(str, a._daemon.args)), a.direct.removeprefix("unix://")  # type: ignore[arg-type]
    with socket_activated(a.lab, "A", command, path, tmp_path) as daemon:
        a("network", "inspect", "weave")
        # Let the watchers catch up first. A request that is in flight while the daemon stops would start it again.
        time.sleep(3)
        daemon.stop()
        a.weave("ps")
        # Wait for several of the watcher's retry intervals.
        time.sleep(3)
        assert daemon.starts() == 1
    a._start()


@pytest.mark.nightly("off the main path")
def test_stop_removes_the_network_and_plugin_sockets_and_launch_restores_them(
    pair: tuple[PluginHost, PluginHost],
) -> None:
    a, _ = pair
    run(a, "again", "--net=weave")
    a("kill", "again")
    assert a.weave("stop").returncode == 0
    assert a.try_to("network", "inspect", "weave").returncode != 0
    assert not list((a.work_dir / "run" / "plugins").iterdir())
    assert not (a.lab_directory / "run" / "plugin.pid").exists()
    a.lab.launch("A")
    inspected = json.loads(a("network", "inspect", "weave"))[0]
    assert (inspected["Driver"], inspected["IPAM"]["Driver"]) == ("weavemesh", "weavemesh")
    assert inspected["Options"] == {"works.weave.multicast": "true"}
    status = a.weave("status").stdout
    assert "Service: plugin (legacy)" in status
    assert "DriverName: weave" in status
    eventually(lambda: a.try_to("start", "again").returncode == 0)
    a("rm", "-f", "again")
    assert a.weave("reset", "--force").returncode == 0
    assert not list((a.work_dir / "run" / "plugins").iterdir())
    assert not (a.lab_directory / "data" / "plugin.json").exists()
    a.lab.launch("A")
    assert a.try_to("network", "inspect", "weave").returncode == 0


def kill(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{pid}").exists() or "Z" in Path(f"/proc/{pid}/stat").read_text().split()[2])
