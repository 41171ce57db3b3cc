"""Tests Podman 5 with weavenet's plugin for netavark, Podman's network backend.

These tests share their host with the CNI tests.
"""

import json
import re
import subprocess
import sys

import pytest

from tests.docker.versions.docker_pair import DNS_SERVER, PRIVATE
from tests.kubernetes.images import BOX, PORT
from tests.runtimes.cni_world import CONFIG, CniHost
from tests.runtimes.podman_world import Podman
from tests.support.waiting import eventually

WHO = "cgi-bin/who"
SHOW = f"ip -o -4 addr show eth0; ip route; cat /etc/resolv.conf; wget -qO- http://www:{PORT}/{WHO}"


@pytest.fixture(scope="module")
def lost(podman: Podman) -> str:
    """The ID of a container that is killed without any network teardown.

    The agent notices within five seconds; other tests run in the meantime.
    """
    name = podman.podman("run", "--detach", "--name", "lost", "--network", "weave", "--publish", "8097:80", BOX)
    assert "8097" in podman.run("nft", "list", "table", "inet", "weave-ports")
    template = "{{.NetworkSettings.SandboxKey}} {{.State.ConmonPid}} {{.State.Pid}}"
    netns, *pids = podman.podman("inspect", "--format", template, name).split()
    podman.run("sh", "-c", f"kill -9 {' '.join(pids)}; umount {netns}; rm {netns}")
    return name


@pytest.mark.usefixtures("lost")
def test_container_gets_an_address_a_default_route_and_dns(podman: Podman, web: str) -> None:
    output = podman.podman("run", "--rm", "--network", "weave:ip=10.32.99.9", BOX, "/bin/sh", "-c", SHOW)
    assert "inet 10.32.99.9/12 " in output
    assert f"default via {podman.host.address()} dev eth0" in output
    assert "nameserver 169.254.53.53\n" in output
    assert "search weave.local\n" in output
    assert output.endswith(f"{web[:12]} [::ffff:10.32.99.9]"), "the server is reached by its alias"
    again = podman.podman("run", "--rm", "--network", "weave:ip=10.32.99.9", BOX, "/bin/ip", "addr", "show", "eth0")
    assert "10.32.99.9/12" in again, "its successor gets the address at once"


def test_dns_option_servers_are_reached_through_a_relay_unless_the_user_lists_ours(podman: Podman) -> None:
    def run(*options: str, script: str) -> str:
        return podman.podman("run", "--rm", "--network=weave", *options, BOX, "/bin/sh", "-c", script)

    show = "/bin/busybox cat /etc/resolv.conf"
    file = run("--dns=169.254.53.54", "--dns=192.0.2.53", script=show)
    assert re.findall(r"nameserver (\S+)", file) == ["169.254.53.54", "192.0.2.53"]
    podman.run("ip", "addr", "add", PRIVATE, "dev", "lo")
    lookup = "until /bin/busybox nslookup -type=a outside.example; do /bin/busybox sleep 0.1; done"
    with subprocess.Popen(podman.host.lab.command("A", sys.executable, "-c", DNS_SERVER, PRIVATE)) as server:
        try:
            output = run(f"--dns={PRIVATE}", "--timeout=30", script=f"{show}; {lookup}")
        finally:
            server.kill()
    assert re.findall(r"nameserver (\S+)", output) == ["169.254.53.53"]
    assert f"Address: {PRIVATE}" in output


def test_published_port_is_reachable_from_host_containers_and_localhost(podman: Podman, web: str) -> None:
    for run_client in (podman.run, lambda *args: podman.podman("run", "--rm", "--network", "weave", BOX, *args)):
        assert web[:12] in run_client("/bin/busybox", "wget", "-qO-", f"http://{podman.host.address()}:8098/{WHO}")
    assert web[:12] in podman.run("busybox", "wget", "-qO-", f"http://127.0.0.1:8098/{WHO}")


def test_cni_gc_does_not_remove_netavark_containers(podman: Podman, host: CniHost, web: str) -> None:
    host.must_invoke("GC", config=CONFIG | {"cniVersion": "1.1.0", "cni.dev/valid-attachments": []})
    assert "inet 10." in podman.podman("exec", web, "/bin/ip", "addr")


def test_network_connect_reload_and_disconnect_work_on_a_running_container(podman: Podman, web: str) -> None:
    podman.podman("network", "create", "--driver", "weave-net", "--subnet", "10.41.0.0/16", "extra")
    assert json.loads(podman.podman("network", "inspect", "extra"))[0]["subnets"][0]["gateway"] == "10.41.0.1"
    podman.podman("network", "connect", "--ip", "10.41.0.9", "extra", web)
    before = podman.podman("exec", web, "/bin/ip", "-o", "-4", "addr")
    podman.podman("network", "reload", web)
    assert podman.podman("exec", web, "/bin/ip", "-o", "-4", "addr").count("/16") == before.count("10.41.0.9/16") == 1
    podman.podman("network", "disconnect", "extra", web)
    assert "10.41" not in podman.podman("exec", web, "/bin/ip", "addr")
    podman.podman("network", "rm", "extra")


@pytest.mark.usefixtures("web")
def test_plugin_errors_are_shown_in_podmans_output(podman: Podman) -> None:
    create = podman.command("network", "create", "--driver", "weave-net", "--subnet", "10.90.0.0/16", "far")
    assert (
        "weave: --subnet 10.90.0.0/16: range 10.90.0.0/16 out of bounds: 10.32.0.0/12" in podman.try_run(*create).stderr
    )
    address = podman.host.address()
    run = podman.command("run", "--rm", "--network", f"weave:ip={address}", BOX, "/bin/true")
    assert f"weave: address {address} is already owned by weave:expose" in podman.try_run(*run).stderr


def test_container_killed_without_teardown_is_cleaned_up(podman: Podman, host: CniHost, lost: str) -> None:
    eventually(lambda: lost[:12] not in podman.run("weave", "ps"))
    eventually(lambda: "8097" not in podman.run("nft", "list", "ruleset"))
    assert not re.search(r"^lost ", podman.run("weave", "status", "dns"), re.MULTILINE)


def test_setup_podman_remove_deletes_the_weave_network(podman: Podman) -> None:
    podman.run("weave", "setup-podman", "--remove")
    assert "weave" not in podman.podman("network", "ls", "--quiet").split()
    podman.run("weave", "setup-podman")
