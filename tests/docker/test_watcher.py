"""Tests that addresses and DNS names follow the Docker container lifecycle, including events that the agent missed."""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.tools.lab.hosts import Lab
from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.systemd_socket import socket_activated
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


class LiveRestoreDocker(Docker):
    """A Docker daemon with `--live-restore`, and an agent."""

    def __init__(self, lab: Lab, host: str, directory: Path) -> None:
        super().__init__(lab, host, directory, "--bridge=none", "--iptables=false", "--live-restore")
        self.proxy = f"unix://{directory}/proxy.sock"

    def run(self, name: str, *args: str) -> str:
        """Run a container through the proxy; return its id."""
        program = args or ("sleep", "1000")
        result = subprocess.run(
            ("docker", "-H", self.proxy, "run", "-d", "--net=none", "--name", name, IMAGE, *program),
            capture_output=True,
            text=True,
            check=True,
        )
        return result.stdout.strip()

    def address(self, container: str) -> str:
        """Return the container's address from `weave ps`, or an empty string if it has none."""
        lines = (line.split() for line in self.weave("ps").stdout.splitlines())
        return next((rest[1] for name, *rest in lines if container.startswith(name) and len(rest) > 1), "")

    def lookup(self, name: str) -> str:
        return self.weave("dns-lookup", name).stdout.strip()

    def stop_daemon(self) -> None:
        """Stop the daemon; its containers keep running."""
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)

    def start_daemon(self) -> None:
        self._daemon = subprocess.Popen(self._daemon.args, stdout=self._log, stderr=self._log)
        eventually(lambda: self.try_to("version").returncode == 0)


@pytest.fixture(scope="module")
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LiveRestoreDocker]:
    directory = tmp_path_factory.mktemp("watch")
    launch = (*consensus(1), "--dns-listen-address", "127.0.0.1", "--docker-api", f"unix://{directory}/docker.sock")
    text = lab_file(f"{NAME}w", "A", launch=(*launch, "--proxy=true", "-H", f"unix://{directory}/proxy.sock"))
    with quiet_lab(text) as lab:
        daemon = LiveRestoreDocker(lab, "A", directory)
        try:
            yield daemon
        finally:
            daemon.end()


def test_dns_record_follows_container_rename_pause_restart_and_kill(docker: LiveRestoreDocker) -> None:
    first_id = docker.run("web")
    first = docker.address(first_id).partition("/")[0]
    assert docker.lookup("web") == first != ""
    docker("rename", "web", "old")
    eventually(lambda: docker.lookup("old") == first and docker.lookup("web") == "")
    second_id = docker.run("web")
    second = docker.address(second_id).partition("/")[0]
    assert docker.lookup("web") == second != first
    docker("pause", "web")
    assert docker.lookup("web") == second
    docker("unpause", "web")
    docker("restart", "-t", "0", "web")
    eventually(lambda: docker.address(second_id).partition("/")[0] == second == docker.lookup("web"))
    docker("kill", "web")
    eventually(lambda: docker.lookup("web") == "")
    assert docker.lookup("old") == first


def test_sidecar_is_unhealthy_from_its_owners_restart_until_its_own(docker: LiveRestoreDocker) -> None:
    def has_network() -> bool:
        return docker.try_to("exec", "helper", "ip", "link", "show", "ethwe").returncode == 0

    def is_reported() -> bool:
        return "helper on A is unhealthy: it has had no network" in docker.weave("doctor").stdout

    docker.run("front")
    docker("run", "-d", "--net=container:front", "--name", "helper", IMAGE, "sleep", "1000")
    assert (has_network(), is_reported()) == (True, False)
    docker("restart", "-t", "0", "front")
    eventually(lambda: docker.lookup("front") and not has_network() and is_reported())
    docker("restart", "-t", "0", "helper")
    eventually(lambda: has_network() and not is_reported())
    docker("rm", "-f", "helper", "front")


def test_address_is_released_when_its_container_is_removed(docker: LiveRestoreDocker) -> None:
    cidr = docker.address(docker.run("gone"))
    docker("kill", "gone")
    eventually(lambda: docker.lookup("gone") == "")
    refused = docker.weave("attach", cidr, "/proc/1/ns/net")
    assert refused.returncode == 1, "the address is reserved while the container can restart"
    docker("rm", "gone")
    other = docker("run", "-d", "--net=none", "--name", "other", IMAGE, "sleep", "1000")
    eventually(lambda: docker.weave("attach", cidr, "other").returncode == 0)
    assert docker.address(other) == cidr


def test_container_killed_after_memory_exhaustion_is_detached(docker: LiveRestoreDocker) -> None:
    job = docker.run("hog", "sh", "-c", "sleep 1000 & exec sleep 1000")
    assert docker.address(job)
    docker("update", "--memory", "6m", "--memory-swap", "6m", "hog")
    docker.try_to(
        "exec", "hog", "sh", "-c", "echo -1000 > /proc/self/oom_score_adj; a=xxxxxxxx; while :; do a=$a$a; done"
    )
    docker("kill", "hog")
    eventually(lambda: not docker.address(job))


def test_agent_catches_up_on_container_changes_made_while_it_was_stopped(docker: LiveRestoreDocker) -> None:
    ids = {name: docker.run(name) for name in ("stays", "ends", "removed", "restarted", "renamed")}
    before = {name: docker.address(ids[name]) for name in ids}
    assert all(before.values())
    manual = docker("run", "-d", "--net=none", "--name", "given", IMAGE, "sleep", "1000")
    assert docker.weave("attach", "10.9.9.3/24", "given").returncode == 0
    assert docker.weave("dns-add", "given", "-h", "by-hand").returncode == 0
    docker.weave("stop")
    docker("kill", "ends")
    docker("rm", "-f", "removed")
    docker("kill", "restarted")
    docker("start", "restarted")
    docker("restart", "-t", "0", "given")
    docker("rename", "renamed", "fresh")
    docker.lab.launch("A")
    eventually(lambda: docker.lookup("fresh") != "" and docker.lookup("renamed") == "")
    eventually(lambda: not docker.address(ids["ends"]) and not docker.address(ids["removed"]))
    assert docker.lookup("ends") == docker.lookup("removed") == ""
    for name in ("stays", "restarted", "renamed"):
        eventually(lambda name=name: docker.address(ids[name]) == before[name])  # type: ignore[misc]
    eventually(lambda: docker.address(manual) == "10.9.9.3/24" and docker.lookup("by-hand") == "10.9.9.3")
    assert "10.9.9.3" in docker("exec", "given", "ip", "addr")


def test_manually_added_addresses_and_names_survive_a_container_restart(docker: LiveRestoreDocker) -> None:
    both = docker.run("proxied"), docker("run", "-d", "--net=none", "--name", "plain", IMAGE, "sleep", "1000")

    def snapshot() -> str:
        """Return the addresses and DNS records of both containers."""
        lines = (docker.weave("ps").stdout + docker.weave("status", "dns").stdout).splitlines()
        return "\n".join(sorted(line for line in lines if any(container[:12] in line for container in both)))

    for args in (
        ("attach", "10.9.9.1/24", "10.9.8.1/24", "proxied"),
        ("attach", "10.9.9.2/24", "fd00:9::2/64", "--mac", "02:00:00:00:00:77", "plain"),
        ("detach", "10.9.8.1/24", "proxied"),
        ("dns-add", "proxied", "-h", "www"),
        ("dns-add", "plain", "-h", "shop"),
        ("dns-add", "10.9.9.2", "plain", "-h", "off"),
        ("dns-remove", "plain", "-h", "off"),
    ):
        result = docker.weave(*args)
        assert result.returncode == 0, result.stderr
    before = snapshot()
    assert f"{both[1][:12]} 02:00:00:00:00:77 10.9.9.2/24 fd00:9::2/64" in before
    assert before.count("www") == before.count("shop") == 2
    docker("restart", "-t", "0", "proxied", "plain")
    eventually(lambda: snapshot() == before)
    docker("kill", "proxied", "plain")
    eventually(lambda: snapshot() == "")
    assert docker.weave("detach", "10.9.9.1/24", "proxied").stdout == "10.9.9.1\n", (
        "a stopped container can be detached"
    )
    docker("start", "proxied", "plain")
    eventually(
        lambda: (
            snapshot()
            == "\n".join(line.replace(" 10.9.9.1/24", "") for line in before.splitlines() if "10.9.9.1 " not in line)
        )
    )
    docker("rm", "-f", "proxied", "plain")
    eventually(lambda: not any(container in docker.weave("report").stdout for container in both))


def test_live_restore_keeps_attachments_and_exits_during_downtime_are_detected(docker: LiveRestoreDocker) -> None:
    stays, ends = docker.run("stays"), docker.run("ends")
    before = docker.address(stays)
    pid = docker("inspect", "-f", "{{.State.Pid}}", "ends")
    docker.stop_daemon()
    subprocess.run(("kill", "-9", pid), check=True)
    assert docker.address(stays) == before
    docker.start_daemon()
    eventually(lambda: docker.address(ends) == "" and docker.lookup("ends") == "")
    assert docker.address(stays) == before
    assert docker.lookup("stays") == before.partition("/")[0]
    docker("kill", "stays")
    eventually(lambda: docker.address(stays) == "")


@pytest.mark.nightly("a further launch option")
def test_containers_are_watched_without_a_proxy(docker: LiveRestoreDocker) -> None:
    docker.weave("stop")
    args = ("--name", "7e:00:00:00:0e:01", "--ipalloc-init", "consensus=1", "--proxy=false")
    args += ("--docker-api", docker.direct, "--dns-listen-address", "127.0.0.1")
    launched = docker.weave("launch", *args)
    assert launched.returncode == 0, launched.stderr
    try:
        assert docker.weave("env").stdout == ""
        for name in ("one", "two"):
            docker("run", "-d", "--net=none", "--name", name, "-h", f"{name}.weave.local", IMAGE, "sleep", "1000")
        first, second = (docker.weave("attach", name).stdout.strip() for name in ("one", "two"))
        assert docker.lookup("one") == first
        docker("rm", "-f", "one")
        eventually(lambda: docker.lookup("one") == "")
        assert docker.lookup("two") == second
        eventually(lambda: docker.weave("attach", f"{first}/12", "two").returncode == 0)
        docker("rm", "-f", "two")
    finally:
        docker.weave("stop")
        docker.lab.launch("A")


def test_socket_activated_daemon_is_started_by_clients_but_not_by_the_watcher(
    docker: LiveRestoreDocker, tmp_path: Path
) -> None:
    docker.stop_daemon()
    command, path = list(map(str, docker._daemon.args)), docker.direct.removeprefix("unix://")  # type: ignore[arg-type]
    with socket_activated(docker.lab, "A", command, path, tmp_path) as daemon:
        container = docker.run("web")
        assert docker.address(container), "a client of the proxy starts the daemon"
        docker("kill", "web")
        eventually(lambda: not docker.address(container))
        before = daemon.starts()
        daemon.stop()
        # Wait for several of the watcher's retry intervals.
        time.sleep(3)
        assert daemon.starts() == before
    docker.start_daemon()
