"""Tests edge cases of the Docker API proxy against a real daemon.

They include shared network namespaces and volumes, committed images, health checks, and settings in a start request.
"""

from __future__ import annotations

import json
import re
import subprocess

from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.orphans import watched_hosts as watched_hosts
from tests.docker.proxied import ADDRESS, Proxied, request, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.waiting import eventually

COMMITTED = "weavenet-test/committed:1"


def mounts(docker: Proxied, *words: str) -> str:
    return docker("run", "--rm", *words, IMAGE, "cat", "/proc/mounts")


def test_containers_in_other_namespaces_are_left_alone(docker: Proxied) -> None:
    assert " /w " not in mounts(docker, "--net=host")
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert " /w " not in mounts(docker, "--net=container:job")
    own = docker("exec", "job", "ip", "-o", "addr", "show", "ethwe")
    assert docker("run", "--rm", "--net=container:job", IMAGE, "ip", "-o", "addr", "show", "ethwe") == own
    assert len(re.findall("^[0-9a-f]{12} ", docker.ps(), re.M)) == 1


def test_a_start_of_an_old_client_that_brings_another_network_along_waits_for_nothing(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "old", IMAGE, "sleep", "1000")
    body = json.dumps({"NetworkMode": "host"}).encode()
    assert request(docker, "POST", "/v1.20/containers/old/start", body)[0] == 204
    eventually(lambda: "/w/w" not in docker.directly("top", "old"))
    assert "ethwe" not in docker("exec", "old", "ip", "link")


def test_names_and_domains_that_docker_would_give_stay(docker: Proxied) -> None:
    assert (
        run(docker, "--rm", "--name", "web", "--domainname", "example.com", IMAGE, "hostname", "-f")
        == "web.example.com"
    )
    run(docker, "-d", "--name", "far", "--uts=host", IMAGE, "sleep", "1000")
    assert re.fullmatch(ADDRESS, docker.weave("dns-lookup", "far").stdout.strip())


def test_volumes_of_a_container_on_the_network_do_no_harm(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert "ethwe" in run(docker, "--rm", "--volumes-from", "job", IMAGE, "ip", "link", "show", "ethwe")
    run(docker, "-d", "--name", "off", "-e", "WEAVE_CIDR=none", "--volumes-from", "job", IMAGE, "sleep", "1000")
    assert "ethwe" not in docker("exec", "off", "ip", "link")


def test_an_image_made_of_a_container_runs_on_the_network_and_off_it(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "origin", IMAGE, "ip", "link")
    docker("commit", "origin", COMMITTED)
    assert "ethwe" in run(docker, "--rm", COMMITTED)
    assert "ethwe" not in run(docker, "--rm", "-e", "WEAVE_CIDR=none", COMMITTED)
    assert docker("inspect", "-f", "{{json .Config.Entrypoint}}", COMMITTED) == '["/w/w"]'


def test_an_init_of_docker_s_own_is_first_and_its_program_waits_for_the_network(docker: Proxied) -> None:
    said = run(docker, "--rm", "--init", IMAGE, "sh", "-c", "cat /proc/1/cmdline; ip addr show ethwe")
    assert said.startswith("/sbin/docker-init\0"), said
    assert re.search(rf"inet {ADDRESS}/12", said)


def test_health_checks_find_the_network(docker: Proxied) -> None:
    words = ("--health-cmd", "ip addr show ethwe", "--health-interval", "200ms", "--health-retries", "1000")
    run(docker, "-d", "--name", "well", *words, IMAGE, "sleep", "1000")
    eventually(lambda: docker("inspect", "-f", "{{.State.Health.Status}}", "well") == "healthy")


def test_a_container_that_is_taken_off_the_network_still_runs_programs(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert docker.weave("detach", "job").returncode == 0
    assert "ethwe" not in docker("exec", "job", "ip", "link")
    missing = docker.try_to("exec", "job", "no-such-program")
    assert (missing.returncode, "executable file not found" in missing.stdout + missing.stderr) == (126, True)


def test_a_restarted_container_still_finds_its_own_name_and_others_do_by_dns(docker: Proxied) -> None:
    run(docker, "-d", "--name", "web", IMAGE, "sleep", "1000")
    for _ in range(2):
        address, *_ = docker("exec", "web", "hostname", "-i").split()
        assert re.fullmatch(ADDRESS, address)
        assert docker.weave("dns-lookup", "web").stdout.split() == [address]
        assert docker("exec", "web", "cat", "/etc/hosts").startswith("# created by Weave - BEGIN")
        assert "nameserver 169.254.53.53" in docker("exec", "web", "cat", "/etc/resolv.conf")
        docker("restart", "-t", "0", "web")


def test_a_start_that_the_daemon_refuses_takes_no_address(docker: Proxied) -> None:
    words = ("--net=none", "--name", "bad", "--device", "/dev/no-such-device", "-e", "WEAVE_CIDR=net:10.40.9.0/30")
    refused = docker.try_to("run", *words, IMAGE, "true")
    assert "no-such-device" in refused.stderr
    for _ in range(2):
        run(docker, "-d", "-e", "WEAVE_CIDR=net:10.40.9.0/30", IMAGE, "sleep", "1000")


def test_names_and_addresses_that_are_taken(docker: Proxied) -> None:
    run(docker, "-d", "--name", "one", "-e", "WEAVE_CIDR=10.40.1.1/24", IMAGE, "sleep", "1000")
    clash = docker.try_to("run", "-d", "--net=none", "--name", "one", IMAGE, "sleep", "1000")
    assert 'Conflict. The container name "/one" is already in use' in clash.stderr
    for words in (("--rm",), ("-d", "--name", "two")):
        taken = docker.try_to("run", *words, "--net=none", "-e", "WEAVE_CIDR=10.40.1.1/24", IMAGE, "sleep", "1000")
        assert taken.returncode != 0
        assert "10.40.1.1" in taken.stderr
    assert docker.directly("inspect", "-f", "{{.State.Running}}", "two") == "false"
    assert "10.40.1.1" in docker("exec", "one", "ip", "addr")


def test_a_full_subnet_is_said_to_be_full(docker: Proxied) -> None:
    words = ("-d", "-e", "WEAVE_CIDR=net:10.40.9.0/30", IMAGE, "sleep", "1000")
    for _ in range(2):
        run(docker, *words)
    full = docker.try_to("run", "--net=none", "--name", "third", *words)
    assert full.returncode != 0
    assert "10.40.9.0/30" in full.stderr
    assert docker.directly("inspect", "-f", "{{.State.Running}}", "third") == "false"


def test_a_request_that_names_the_server_is_understood(docker: Proxied) -> None:
    body = json.dumps({"Image": IMAGE, "Cmd": ["true"], "HostConfig": {"NetworkMode": "none"}}).encode()
    status, answer = request(docker, "POST", "http://docker/v1.41/containers/create?name=far", body)
    assert status == 201, answer
    assert docker.directly("inspect", "-f", "{{json .Config.Entrypoint}}", "far") == '["/w/w"]'
    assert docker("inspect", "-f", "{{json .Config.Entrypoint}}", "far") == "null"


def test_sixteen_starts_and_ends_at_once_leave_nothing(docker: Proxied) -> None:
    names = [f"q{number}" for number in range(8)]
    for name in names:
        docker("create", "--net=none", "--name", name, IMAGE, "sleep", "1000")
    clients = [
        subprocess.Popen(("docker", "-H", socket, *words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for socket, words in (
            (docker.proxy, ("start", *names)),
            (docker.direct, ("kill", *names)),
            (docker.proxy, ("restart", "-t", "0", *names)),
            (docker.direct, ("rm", "-f", *names[4:])),
        )
    ]
    for client in clients:
        client.wait(60)
