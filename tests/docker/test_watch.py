"""Tests that addresses and DNS names follow the Docker container lifecycle, including events that the agent missed."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.command.lab.hosts import Lab
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.orphans import watched_hosts as watched_hosts
from tests.docker.systemd_socket import socket_activated
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import NAME, Docker
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


class Watched(Docker):
    """A Docker daemon with `--live-restore`, and an agent."""

    def __init__(self, lab: Lab, host: str, folder: Path) -> None:
        super().__init__(lab, host, folder, "--bridge=none", "--iptables=false", "--live-restore")
        self.proxy = f"unix://{folder}/proxy.sock"

    def run(self, name: str, *words: str) -> str:
        """Run a container through the proxy; return its id."""
        program = words or ("sleep", "1000")
        done = subprocess.run(
            ("docker", "-H", self.proxy, "run", "-d", "--net=none", "--name", name, IMAGE, *program),
            capture_output=True,
            text=True,
            check=True,
        )
        return done.stdout.strip()

    def address(self, container: str) -> str:
        """Return the container's address from `weave ps`, or an empty string if it has none."""
        lines = (line.split() for line in self.weave("ps").stdout.splitlines())
        return next((rest[1] for name, *rest in lines if container.startswith(name) and len(rest) > 1), "")

    def named(self, name: str) -> str:
        return self.weave("dns-lookup", name).stdout.strip()

    def leave(self) -> None:
        """Stop the daemon; its containers keep running."""
        self._daemon.terminate()
        self._daemon.wait(TIMEOUT_S)

    def come_back(self) -> None:
        self._daemon = subprocess.Popen(self._daemon.args, stdout=self._log, stderr=self._log)
        eventually(lambda: self.try_to("version").returncode == 0)


@pytest.fixture(scope="module")
def docker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    folder = tmp_path_factory.mktemp("watch")
    launch = (*consensus(1), "--dns-listen-address", "127.0.0.1", "--docker-api", f"unix://{folder}/docker.sock")
    text = lab_file(f"{NAME}w", "A", launch=(*launch, "--proxy=true", "-H", f"unix://{folder}/proxy.sock"))
    with quiet_lab(text) as lab:
        made = Watched(lab, "A", folder)
        try:
            yield made
        finally:
            made.end()


def test_dns_record_follows_container_rename_pause_restart_and_kill(docker: Watched) -> None:
    one = docker.run("web")
    first = docker.address(one).partition("/")[0]
    assert docker.named("web") == first != ""
    docker("rename", "web", "old")
    eventually(lambda: docker.named("old") == first and docker.named("web") == "")
    two = docker.run("web")
    second = docker.address(two).partition("/")[0]
    assert docker.named("web") == second != first
    docker("pause", "web")
    assert docker.named("web") == second
    docker("unpause", "web")
    docker("restart", "-t", "0", "web")
    eventually(lambda: docker.address(two).partition("/")[0] == second == docker.named("web"))
    docker("kill", "web")
    eventually(lambda: docker.named("web") == "")
    assert docker.named("old") == first


def test_address_is_released_when_its_container_is_removed(docker: Watched) -> None:
    cidr = docker.address(docker.run("gone"))
    docker("kill", "gone")
    eventually(lambda: docker.named("gone") == "")
    refused = docker.weave("attach", cidr, "/proc/1/ns/net")
    assert refused.returncode == 1, "it may come back"
    docker("rm", "gone")
    other = docker("run", "-d", "--net=none", "--name", "other", IMAGE, "sleep", "1000")
    eventually(lambda: docker.weave("attach", cidr, "other").returncode == 0)
    assert docker.address(other) == cidr


def test_container_killed_after_memory_exhaustion_is_detached(docker: Watched) -> None:
    job = docker.run("hog", "sh", "-c", "sleep 1000 & exec sleep 1000")
    assert docker.address(job)
    docker("update", "--memory", "6m", "--memory-swap", "6m", "hog")
    docker.try_to(
        "exec", "hog", "sh", "-c", "echo -1000 > /proc/self/oom_score_adj; a=xxxxxxxx; while :; do a=$a$a; done"
    )
    docker("kill", "hog")
    eventually(lambda: not docker.address(job))


def test_agent_catches_up_on_container_changes_made_while_it_was_stopped(docker: Watched) -> None:
    ids = {name: docker.run(name) for name in ("stays", "ends", "removed", "restarted", "renamed")}
    before = {name: docker.address(ids[name]) for name in ids}
    assert all(before.values())
    given = docker("run", "-d", "--net=none", "--name", "given", IMAGE, "sleep", "1000")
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
    eventually(lambda: docker.named("fresh") != "" and docker.named("renamed") == "")
    eventually(lambda: not docker.address(ids["ends"]) and not docker.address(ids["removed"]))
    assert docker.named("ends") == docker.named("removed") == ""
    for name in ("stays", "restarted", "renamed"):
        eventually(lambda name=name: docker.address(ids[name]) == before[name])  # type: ignore[misc]
    eventually(lambda: docker.address(given) == "10.9.9.3/24" and docker.named("by-hand") == "10.9.9.3")
    assert "10.9.9.3" in docker("exec", "given", "ip", "addr")


def test_manually_added_addresses_and_names_survive_a_container_restart(docker: Watched) -> None:
    both = docker.run("proxied"), docker("run", "-d", "--net=none", "--name", "plain", IMAGE, "sleep", "1000")

    def seen() -> str:
        """Return the addresses and DNS records of both containers."""
        lines = (docker.weave("ps").stdout + docker.weave("status", "dns").stdout).splitlines()
        return "\n".join(sorted(line for line in lines if any(one[:12] in line for one in both)))

    for words in (
        ("attach", "10.9.9.1/24", "10.9.8.1/24", "proxied"),
        ("attach", "10.9.9.2/24", "fd00:9::2/64", "--mac", "02:00:00:00:00:77", "plain"),
        ("detach", "10.9.8.1/24", "proxied"),
        ("dns-add", "proxied", "-h", "www"),
        ("dns-add", "plain", "-h", "shop"),
        ("dns-add", "10.9.9.2", "plain", "-h", "off"),
        ("dns-remove", "plain", "-h", "off"),
    ):
        done = docker.weave(*words)
        assert done.returncode == 0, done.stderr
    before = seen()
    assert f"{both[1][:12]} 02:00:00:00:00:77 10.9.9.2/24 fd00:9::2/64" in before
    assert before.count("www") == before.count("shop") == 2
    docker("restart", "-t", "0", "proxied", "plain")
    eventually(lambda: seen() == before)
    docker("kill", "proxied", "plain")
    eventually(lambda: seen() == "")
    assert docker.weave("detach", "10.9.9.1/24", "proxied").stdout == "10.9.9.1\n", "it does not come back either"
    docker("start", "proxied", "plain")
    eventually(
        lambda: (
            seen()
            == "\n".join(line.replace(" 10.9.9.1/24", "") for line in before.splitlines() if "10.9.9.1 " not in line)
        )
    )
    docker("rm", "-f", "proxied", "plain")
    eventually(lambda: not any(one in docker.weave("report").stdout for one in both))


def test_live_restore_keeps_attachments_and_exits_during_downtime_are_detected(docker: Watched) -> None:
    stays, ends = docker.run("stays"), docker.run("ends")
    before = docker.address(stays)
    pid = docker("inspect", "-f", "{{.State.Pid}}", "ends")
    docker.leave()
    subprocess.run(("kill", "-9", pid), check=True)
    assert docker.address(stays) == before
    docker.come_back()
    eventually(lambda: docker.address(ends) == "" and docker.named("ends") == "")
    assert docker.address(stays) == before
    assert docker.named("stays") == before.partition("/")[0]
    docker("kill", "stays")
    eventually(lambda: docker.address(stays) == "")


def test_containers_are_watched_without_a_proxy(docker: Watched) -> None:
    docker.weave("stop")
    words = ("--name", "7e:00:00:00:0e:01", "--ipalloc-init", "consensus=1", "--proxy=false")
    words += ("--docker-api", docker.direct, "--dns-listen-address", "127.0.0.1")
    launched = docker.weave("launch", *words)
    assert launched.returncode == 0, launched.stderr
    try:
        assert docker.weave("env").stdout == ""
        for name in ("one", "two"):
            docker("run", "-d", "--net=none", "--name", name, "-h", f"{name}.weave.local", IMAGE, "sleep", "1000")
        first, second = (docker.weave("attach", name).stdout.strip() for name in ("one", "two"))
        assert docker.named("one") == first
        docker("rm", "-f", "one")
        eventually(lambda: docker.named("one") == "")
        assert docker.named("two") == second
        eventually(lambda: docker.weave("attach", f"{first}/12", "two").returncode == 0)
        docker("rm", "-f", "two")
    finally:
        docker.weave("stop")
        docker.lab.launch("A")


def test_socket_activated_daemon_is_started_by_clients_but_not_by_the_watcher(docker: Watched, tmp_path: Path) -> None:
    docker.leave()
    command, path = list(map(str, docker._daemon.args)), docker.direct.removeprefix("unix://")  # type: ignore[arg-type]
    with socket_activated(docker.lab, "A", command, path, tmp_path) as daemon:
        one = docker.run("web")
        assert docker.address(one), "a client of the proxy starts the daemon"
        docker("kill", "web")
        eventually(lambda: not docker.address(one))
        before = daemon.starts()
        daemon.stop()
        # Wait for several of the watcher's retry intervals.
        time.sleep(3)
        assert daemon.starts() == before
    docker.come_back()
