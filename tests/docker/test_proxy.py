"""Tests the Docker CLI through the Docker API proxy: commands work as usual, and containers join the overlay."""

import json
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import ADDRESS, BARE, Proxied, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually


def test_interface_is_up_before_the_container_entrypoint_runs(docker: Proxied) -> None:
    output = run(docker, "--rm", IMAGE, "ip", "addr", "show", "ethwe")
    assert re.search(rf"inet {ADDRESS}/12", output)
    assert "UP" in output
    assert "224.0.0.0/4 dev ethwe" in run(docker, "--rm", "--entrypoint", "ip", IMAGE, "route")


@pytest.mark.parametrize("args", [(), ("--read-only",), ("--user", "1000"), ("--cap-drop", "ALL"), ("-t",)])
def test_shim_works_in_a_bare_image_and_with_restrictive_run_options(docker: Proxied, args: tuple[str, ...]) -> None:
    assert re.search(rf"inet {ADDRESS}/12.* ethwe", run(docker, "--rm", *args, BARE))


def test_container_resolves_its_own_hostname_to_its_overlay_address(docker: Proxied) -> None:
    args = ("--name", "web", "--hostname", "web", "--add-host", "db:10.9.9.9")
    first, *_ = run(docker, "--rm", *args, IMAGE, "hostname", "-i").split()
    assert re.fullmatch(ADDRESS, first)
    hosts = run(docker, "--rm", *args, IMAGE, "cat", "/etc/hosts")
    assert hosts.startswith("# created by Weave - BEGIN")
    assert "10.9.9.9\tdb" in hosts


def test_shared_hostname_resolves_to_all_containers_and_survives_a_rename(docker: Proxied) -> None:
    run(docker, "-d", "--name", "es", IMAGE, "sleep", "600")
    (first,) = docker("exec", "es", "hostname", "-i").split()
    both = run(docker, "--rm", "--hostname", "es.weave.local", "--dns", "127.0.0.9", IMAGE, "hostname", "-i").split()
    assert first in both
    assert len(set(both)) == 2
    docker("rename", "es", "former")
    eventually(lambda: first in docker.weave("dns-lookup", "former").stdout)
    assert docker("exec", "former", "hostname", "-i") == first
    docker("rm", "-f", "former")


def test_weave_cidr_selects_addresses_or_disables_attachment(docker: Proxied) -> None:
    output = run(docker, "--rm", "-e", "WEAVE_CIDR=10.2.1.1/24 net:10.40.0.0/16", IMAGE, "ip", "addr", "show", "ethwe")
    assert "inet 10.2.1.1/24" in output
    assert "inet 10.40.0." in output
    assert "ethwe" not in run(docker, "--rm", "-e", "WEAVE_CIDR=none", IMAGE, "ip", "addr")
    assert "/w" not in run(docker, "--rm", "-e", "WEAVE_CIDR=none", IMAGE, "cat", "/proc/mounts").split()


def test_invalid_weave_cidr_kills_the_container_and_reports_the_error(docker: Proxied) -> None:
    bad = docker.try_to("run", "--net=none", "--name", "bad", "-e", "WEAVE_CIDR=10.2.1.300/24", IMAGE, "true")
    assert bad.returncode != 0
    assert "10.2.1.300" in bad.stderr
    assert docker.run_direct("inspect", "-f", "{{.State.Running}}", "bad") == "false"


def test_docker_error_messages_are_preserved_through_the_proxy(docker: Proxied) -> None:
    missing = docker.try_to("run", "--rm", "--net=none", IMAGE, "no-such-program")
    assert missing.returncode == 1
    assert missing.stderr == 'exec: "no-such-program": executable file not found in $PATH\n'
    assert "No such container: nobody" in docker.try_to("start", "nobody").stderr
    assert "no command specified" in docker.try_to("run", "--net=none", IMAGE).stderr.lower()
    created = docker.try_to("create", "--pull=never", "weavenet-test/nothing:9", "true").stderr
    assert "No such image: weavenet-test/nothing:9" in created


def test_stdin_exec_cp_save_load_and_build_streams_pass_through_the_proxy(docker: Proxied, tmp_path: Path) -> None:
    data = bytes(range(256)) * 4096
    assert docker.run_with_stdin("run", "--rm", "-i", "--net=none", IMAGE, "cat", data=data) == data
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", "while true; do echo tick; sleep 0.1; done")
    assert docker.run_with_stdin("exec", "-i", "job", "cat", data=data) == data
    assert docker.run_with_stdin("exec", "-i", "job", "wc", "-c", data=data).split() == [b"%d" % len(data)]
    assert "ethwe" in docker("exec", "job", "ip", "addr")
    (tmp_path / "file").write_bytes(data)
    docker("cp", str(tmp_path / "file"), "job:/file")
    docker("cp", "job:/file", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == data
    saved = docker.run_with_stdin("save", IMAGE, data=b"")
    assert docker.run_with_stdin("load", data=saved).startswith(b"Loaded image")
    (tmp_path / "Dockerfile").write_text(f"FROM {BARE}\nCOPY file /copied\n")
    docker("build", "-q", "-t", "weavenet-test/built:1", str(tmp_path))
    assert run(docker, "--rm", "weavenet-test/built:1", "wc", "-c", "/copied").split()[0] == str(len(data))


def test_followed_streams_are_unbuffered_and_closed_when_the_client_dies(docker: Proxied) -> None:
    # Once the proxy has found the daemon, it always keeps one connection open for the event stream.
    eventually(lambda: _connections(docker) > 0)
    before = _connections(docker)
    run(docker, "-d", "--name", "job", IMAGE, "sh", "-c", "while true; do echo tick; sleep 0.1; done")
    for args in (("logs", "-f", "job"), ("events", "--since", "1"), ("attach", "--no-stdin", "job"), ("wait", "job")):
        client = subprocess.Popen(("docker", "-H", docker.proxy, *args), stdout=subprocess.PIPE)
        assert client.stdout is not None
        if args[0] != "wait":
            assert client.stdout.readline()
        client.send_signal(signal.SIGKILL)
        client.wait()
    docker.run_direct("kill", "job")
    eventually(lambda: _connections(docker) <= before)


def test_container_is_reattached_after_any_kind_of_restart(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", "--restart", "always", IMAGE, "sleep", "1000")
    pid = docker("inspect", "-f", "{{.State.Pid}}", "job")
    first = docker("exec", "job", "ip", "addr", "show", "ethwe")

    def is_reattached() -> bool:
        result = docker.try_to("exec", "job", "ip", "addr", "show", "ethwe")
        return result.returncode == 0 and docker("inspect", "-f", "{{.State.Pid}}", "job") != pid

    docker("restart", "-t", "0", "job")
    assert re.findall(ADDRESS, docker("exec", "job", "ip", "addr", "show", "ethwe")) == re.findall(ADDRESS, first)
    docker.run_direct("restart", "-t", "0", "job")
    eventually(is_reattached)
    pid = docker("inspect", "-f", "{{.State.Pid}}", "job")
    subprocess.run(("kill", "-9", pid), check=True)
    eventually(is_reattached)
    docker.run_direct("stop", "-t", "0", "job")
    eventually(lambda: len(docker.ps().splitlines()) == 1)
    docker.run_direct("start", "job")
    eventually(lambda: len(docker.ps().splitlines()) == 2)
    assert "ethwe" in docker("exec", "job", "ip", "addr")


def test_containers_are_reattached_after_a_docker_daemon_restart(docker: Proxied) -> None:
    # The daemon would wait ten seconds for a PID 1 that ignores SIGTERM.
    args = ("--restart", "always", "--stop-signal", "KILL")
    run(docker, "-d", "--name", "job", *args, IMAGE, "sleep", "1000")
    docker.stop_daemon()
    docker.start_daemon()
    eventually(lambda: len(docker.ps().splitlines()) == 2)
    assert "ethwe" in docker("exec", "job", "ip", "addr", "show", "ethwe")


def test_container_started_while_the_agent_is_stopped_waits_for_the_launch(docker: Proxied) -> None:
    run(docker, "-d", "--name", "job", IMAGE, "sleep", "1000")
    docker.run_direct("kill", "job")
    docker.weave("stop")
    docker.run_direct("start", "job")
    assert "/w/w" in docker.run_direct("top", "job"), "the shim waits for the network"
    docker.lab.launch("A")
    eventually(lambda: "/w/w" not in docker.run_direct("top", "job"))
    assert "ethwe" in docker("exec", "job", "ip", "addr", "show", "ethwe")


def test_legacy_start_request_with_a_host_config_attaches_the_container(docker: Proxied) -> None:
    docker.skip_without_api((1, 20))
    docker("create", "--net=none", "--name", "old", IMAGE, "sleep", "1000")
    body = json.dumps({"NetworkMode": "none"}).encode()
    head = f"POST /v1.20/containers/old/start HTTP/1.1\r\nHost: d\r\nContent-Length: {len(body)}\r\n"
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(docker.proxy.removeprefix("unix://"))
        client.sendall(f"{head}Content-Type: application/json\r\nConnection: close\r\n\r\n".encode() + body)
        assert client.recv(100).startswith(b"HTTP/1.1 204")
    assert "ethwe" in docker("exec", "old", "ip", "addr", "show", "ethwe")


def test_weave_env_and_config_point_to_the_proxy(docker: Proxied) -> None:
    assert docker.weave("config").stdout == f"-H={docker.proxy}\n"
    assert docker.weave("env").stdout == f"export DOCKER_HOST={docker.proxy}\n", (
        "DOCKER_HOST already points to the proxy"
    )
    refused = docker.weave("env", "--restore")
    assert (refused.returncode, refused.stdout) == (1, "")
    over_tcp = docker.lab.run("A", "docker", "-H", "tcp://127.0.0.1:12375", "run", "--rm", "--net=none", BARE)
    assert "ethwe" in over_tcp.stdout, over_tcp.stderr


def test_proxy_keeps_serving_after_malformed_requests(docker: Proxied) -> None:
    for data in (b"\0" * 100 + b"\r\n\r\n", b"GET / HTTP/1.1\r\n" + b"a: b\r\n" * 50_000, b"POST /containers/create"):
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(TIMEOUT_S)
            client.connect(docker.proxy.removeprefix("unix://"))
            try:
                client.sendall(data)
                client.shutdown(socket.SHUT_WR)
                response = client.recv(100)
            except BrokenPipeError, ConnectionResetError:
                continue
            assert response.startswith(b"HTTP/1.1 400") or not response
    assert docker("version", "-f", "{{.Server.Version}}")


def test_containers_started_concurrently_are_all_attached(docker: Proxied) -> None:
    count = 12
    clients = [
        subprocess.Popen(("docker", "-H", docker.proxy, "run", "--rm", "--net=none", BARE), stdout=subprocess.PIPE)
        for _ in range(count)
    ]
    outputs = [client.communicate(timeout=TIMEOUT_S)[0].decode() for client in clients]
    # Addresses may repeat, because a removed container releases its address for reuse.
    assert [text for text in outputs if not re.search(rf"inet {ADDRESS}/12.* ethwe", text)] == []
    assert len(outputs) == count


def _connections(docker: Proxied) -> int:
    """Return how many connections to the daemon's socket clients have open.

    The daemon keeps its own end of an attachment until its next garbage collection. Then `ss` shows no peer.
    """
    lines = docker.lab.run("A", "ss", "-xH").stdout.splitlines()
    path = str(docker.direct.removeprefix("unix://"))
    return sum(path in line and line.split()[-1] != "0" for line in lines)


def test_inspect_hostname_multicast_hosts_and_tls_options_take_effect(docker: Proxied, tmp_path: Path) -> None:
    files = docker.tls_options
    docker.weave("stop")
    args = ["--name", "7e:00:00:00:0d:01", "--ipalloc-init", "consensus=1", "--proxy", "--plugin=false"]
    args += ["--docker-api", docker.direct]
    args += ["-H", docker.proxy, "-H", "tcp://127.0.0.1:12376", "--docker-bridge", "lo", "--rewrite-inspect"]
    args += ["--dns-listen-address", "127.0.0.1"]
    args += ["--no-multicast-route", "--no-rewrite-hosts", "--hostname-match", "(.*)-[0-9]+", "--tlsverify", *files]
    launched = docker.weave("launch", *args)
    assert launched.returncode == 0, launched.stderr
    try:
        run(docker, "-d", "--name", "web-12", IMAGE, "sleep", "1000")
        assert re.fullmatch(ADDRESS, docker("inspect", "-f", "{{.NetworkSettings.IPAddress}}", "web-12"))
        assert docker("exec", "web-12", "hostname") == "web"
        assert "224.0.0.0" not in docker("exec", "web-12", "ip", "route")
        assert "Weave" not in docker("exec", "web-12", "cat", "/etc/hosts")
        client = ("docker", "-H", "tcp://127.0.0.1:12376")
        plain = docker.lab.run("A", *client, "version")
        assert plain.returncode != 0
        trusted = docker.lab.run("A", *client, "--tlsverify", *files, "exec", "-i", "web-12", "ip", "addr")
        assert "ethwe" in trusted.stdout, trusted.stderr
        docker.run_direct("rm", "-f", "web-12")
    finally:
        docker.weave("stop")
        docker.lab.launch("A")
