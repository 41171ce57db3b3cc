"""Tests edge cases of the Docker API proxy against a real daemon.

They include shared network namespaces and volumes, committed images, health checks, and settings in a start request.
"""

import json
import re
import subprocess

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import ADDRESS, Proxied, request, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.waiting import eventually

COMMITTED = "weavenet-test/committed:1"


def mounts(docker: Proxied, *args: str) -> str:
    return docker("run", "--rm", *args, IMAGE, "cat", "/proc/mounts")


def test_host_and_container_network_modes_are_not_attached(docker: Proxied) -> None:
    assert " /w " not in mounts(docker, "--net=host")
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert " /w " not in mounts(docker, "--net=container:job")
    addresses = docker("exec", "job", "ip", "-4", "-o", "addr", "show", "ethwe")
    assert docker("run", "--rm", "--net=container:job", IMAGE, "ip", "-4", "-o", "addr", "show", "ethwe") == addresses
    assert len(re.findall("^[0-9a-f]{12} ", docker.ps(), re.M)) == 1


def test_legacy_start_request_with_host_networking_does_not_wait_for_ethwe(docker: Proxied) -> None:
    docker.skip_without_api((1, 20))
    docker("create", "--net=none", "--name", "old", IMAGE, "sleep", "1000")
    body = json.dumps({"NetworkMode": "host"}).encode()
    assert request(docker, "POST", "/v1.20/containers/old/start", body)[0] == 204
    eventually(lambda: "/w/w" not in docker.run_direct("top", "old"))
    assert "ethwe" not in docker("exec", "old", "ip", "link")


def test_custom_domainname_is_kept_and_uts_host_still_gets_a_dns_name(docker: Proxied) -> None:
    assert (
        run(docker, "--rm", "--name", "web", "--domainname", "example.com", IMAGE, "hostname", "-f")
        == "web.example.com"
    )
    run(docker, "-d", "--name", "far", "--uts=host", IMAGE, "sleep", "1000")
    assert re.fullmatch(ADDRESS, docker.weave("dns-lookup", "far").stdout.strip())


def test_volumes_from_an_attached_container_works_with_and_without_attachment(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert "ethwe" in run(docker, "--rm", "--volumes-from", "job", IMAGE, "ip", "link", "show", "ethwe")
    run(docker, "-d", "--name", "off", "-e", "WEAVE_CIDR=none", "--volumes-from", "job", IMAGE, "sleep", "1000")
    assert "ethwe" not in docker("exec", "off", "ip", "link")


def test_committed_image_runs_with_and_without_attachment(docker: Proxied) -> None:
    docker("create", "--net=none", "--name", "origin", IMAGE, "ip", "link")
    docker("commit", "origin", COMMITTED)
    assert "ethwe" in run(docker, "--rm", COMMITTED)
    assert "ethwe" not in run(docker, "--rm", "-e", "WEAVE_CIDR=none", COMMITTED)
    assert docker("inspect", "-f", "{{json .Config.Entrypoint}}", COMMITTED) == '["/w/w"]'


def test_docker_init_stays_pid_1_and_the_command_waits_for_the_network(docker: Proxied) -> None:
    output = run(docker, "--rm", "--init", IMAGE, "sh", "-c", "cat /proc/1/cmdline; ip addr show ethwe")
    assert output.startswith("/sbin/docker-init\0"), output
    assert re.search(rf"inet {ADDRESS}/12", output)


def test_docker_health_check_sees_the_overlay_interface(docker: Proxied) -> None:
    args = ("--health-cmd", "ip addr show ethwe", "--health-interval", "200ms", "--health-retries", "1000")
    run(docker, "-d", "--name", "well", *args, IMAGE, "sleep", "1000")
    eventually(lambda: docker("inspect", "-f", "{{.State.Health.Status}}", "well") == "healthy")


def test_exec_works_in_a_detached_container(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    assert docker.weave("detach", "job").returncode == 0
    assert "ethwe" not in docker("exec", "job", "ip", "link")
    missing = docker.try_to("exec", "job", "no-such-program")
    assert missing.returncode in (126, 127), "the status depends on Docker's version"
    assert "executable file not found" in missing.stdout + missing.stderr


def test_restarted_container_keeps_its_hosts_file_dns_record_and_resolver(docker: Proxied) -> None:
    run(docker, "-d", "--name", "web", IMAGE, "sleep", "1000")
    for _ in range(2):
        address, *_ = docker("exec", "web", "hostname", "-i").split()
        assert re.fullmatch(ADDRESS, address)
        assert docker.weave("dns-lookup", "web").stdout.split() == [address]
        assert docker("exec", "web", "cat", "/etc/hosts").startswith("# created by Weave - BEGIN")
        assert "nameserver 169.254.53.53" in docker("exec", "web", "cat", "/etc/resolv.conf")
        docker("restart", "-t", "0", "web")


def test_start_rejected_by_the_daemon_leaks_no_address(docker: Proxied) -> None:
    args = ("--net=none", "--name", "bad", "--device", "/dev/no-such-device", "-e", "WEAVE_CIDR=net:10.40.9.0/30")
    refused = docker.try_to("run", *args, IMAGE, "true")
    assert "no-such-device" in refused.stderr
    for _ in range(2):
        run(docker, "-d", "-e", "WEAVE_CIDR=net:10.40.9.0/30", IMAGE, "sleep", "1000")


def test_duplicate_container_name_or_address_is_reported_to_the_client(docker: Proxied) -> None:
    run(docker, "-d", "--name", "one", "-e", "WEAVE_CIDR=10.40.1.1/24", IMAGE, "sleep", "1000")
    clash = docker.try_to("run", "-d", "--net=none", "--name", "one", IMAGE, "sleep", "1000")
    assert 'Conflict. The container name "/one" is already in use' in clash.stderr
    for args in (("--rm",), ("-d", "--name", "two")):
        taken = docker.try_to("run", *args, "--net=none", "-e", "WEAVE_CIDR=10.40.1.1/24", IMAGE, "sleep", "1000")
        assert taken.returncode != 0
        assert "10.40.1.1" in taken.stderr
    assert docker.run_direct("inspect", "-f", "{{.State.Running}}", "two") == "false"
    assert "10.40.1.1" in docker("exec", "one", "ip", "addr")


def test_exhausted_subnet_fails_the_start_and_is_named_in_the_error(docker: Proxied) -> None:
    args = ("-d", "-e", "WEAVE_CIDR=net:10.40.9.0/30", IMAGE, "sleep", "1000")
    for _ in range(2):
        run(docker, *args)
    full = docker.try_to("run", "--net=none", "--name", "third", *args)
    assert full.returncode != 0
    assert "10.40.9.0/30" in full.stderr
    assert docker.run_direct("inspect", "-f", "{{.State.Running}}", "third") == "false"


def test_create_request_with_an_absolute_uri_is_intercepted(docker: Proxied) -> None:
    body = json.dumps({"Image": IMAGE, "Cmd": ["true"], "HostConfig": {"NetworkMode": "none"}}).encode()
    status, response = request(docker, "POST", "http://docker/v1.41/containers/create?name=far", body)
    assert status == 201, response
    assert docker.run_direct("inspect", "-f", "{{json .Config.Entrypoint}}", "far") == '["/w/w"]'
    assert docker("inspect", "-f", "{{json .Config.Entrypoint}}", "far") == "null"


def test_concurrent_start_kill_restart_and_remove_leave_no_orphans(docker: Proxied) -> None:
    names = [f"q{number}" for number in range(8)]
    for name in names:
        docker("create", "--net=none", "--name", name, IMAGE, "sleep", "1000")
    clients = [
        subprocess.Popen(("docker", "-H", socket, *args), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for socket, args in (
            (docker.proxy, ("start", *names)),
            (docker.direct, ("kill", *names)),
            (docker.proxy, ("restart", "-t", "0", *names)),
            (docker.direct, ("rm", "-f", *names[4:])),
        )
    ]
    for client in clients:
        client.wait(60)
