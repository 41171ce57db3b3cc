"""Tests the Docker API proxy with TLS towards both the client and the daemon, and with several listen addresses."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import BARE, TLS_ADDRESS, Proxied, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S

ADDRESSES = ("tcp://127.0.0.1:12376", "tcp://127.0.0.1:12377")
DATA = bytes(range(256)) * 4096


@pytest.mark.parametrize("tls_variables", [(), ("DOCKER_TLS=1",)], ids=["without TLS", "without a certificate"])
def test_launch_fails_if_the_tls_handshake_with_the_daemon_fails(
    docker: Proxied, tmp_path: Path, tls_variables: tuple[str, ...]
) -> None:
    env = (
        f"DOCKER_HOST={TLS_ADDRESS}",
        f"DOCKER_CERT_PATH={tmp_path}",
        f"WEAVE_RUNTIME_DIR={tmp_path}",
        *tls_variables,
    )
    result = docker.lab.run("A", "env", *env, "weave", "launch", "--no-detect-tls", timeout_s=TIMEOUT_S)
    assert result.returncode == 1
    assert "set DOCKER_TLS_VERIFY and DOCKER_CERT_PATH" in result.stderr


@pytest.fixture(scope="module")
def listen_addresses(docker: Proxied, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, ...]]:
    """Launch an agent that detects the daemon's TLS settings; yield its proxy's additional listen addresses."""
    second = f"unix://{tmp_path_factory.mktemp('second')}/second.sock"
    docker.weave("stop")
    args = ["--name", "7e:00:00:00:0d:01", "--ipalloc-init", "consensus=1", "--no-dns", "--plugin=false"]
    args += ["--docker-api", TLS_ADDRESS]
    args += [arg for address in (docker.proxy, second, *ADDRESSES) for arg in ("-H", address)]
    launched = docker.weave("launch", *args)
    assert launched.returncode == 0, launched.stderr
    yield (second, *ADDRESSES)
    docker.weave("stop")
    docker.lab.launch("A")


def test_attachment_and_streams_work_with_a_tls_daemon(docker: Proxied, listen_addresses: tuple[str, ...]) -> None:
    assert "ethwe" in run(docker, "--rm", BARE)
    assert docker.run_with_stdin("run", "--rm", "-i", "--net=none", IMAGE, "cat", data=DATA) == DATA
    assert docker.run_with_stdin("run", "--rm", "-i", "--net=none", IMAGE, "wc", "-c", data=DATA).split() == [
        b"%d" % len(DATA)
    ]
    assert docker.run_with_stdin("load", data=docker.run_with_stdin("save", IMAGE, data=b"")).startswith(
        b"Loaded image"
    )


def test_client_with_a_certificate_is_accepted_on_every_listen_address(
    docker: Proxied, listen_addresses: tuple[str, ...]
) -> None:
    second, *over_tcp = listen_addresses
    for address in over_tcp:
        client = ("-H", address, "--tlsverify", *docker.tls_options)
        result = docker.run_in_netns(*client, "run", "--rm", "--net=none", BARE)
        assert "ethwe" in result.stdout, result.stderr
    assert docker.run_in_netns("-H", second, "version").returncode == 0
    client = ("docker", "-H", over_tcp[0], "--tlsverify", *docker.tls_options)
    command = docker.lab.command("A", *client, "run", "--rm", "-i", "--net=none", IMAGE, "cat")
    assert subprocess.run(command, input=DATA, capture_output=True, check=True, timeout=TIMEOUT_S).stdout == DATA


def test_client_without_a_certificate_is_rejected(docker: Proxied, listen_addresses: tuple[str, ...]) -> None:
    ca, *_ = docker.tls_options
    for args in ((), ("--tls",), ("--tlsverify", ca)):
        refused = docker.run_in_netns("-H", ADDRESSES[0], *args, "version", "-f", "{{.Server.Version}}")
        assert refused.returncode != 0, args
        assert not refused.stdout.strip()


def test_weave_cli_uses_dockers_tls_environment_variables(docker: Proxied) -> None:
    run(docker, "-d", "--name", "web", IMAGE, "sleep", "1000")
    tls_variables = {"DOCKER_HOST": TLS_ADDRESS, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(docker.directory)}
    command = docker.lab.command("A", "weave", "ps", "web")
    environment = {**docker.lab.environment("A"), **tls_variables}
    ps_result = subprocess.run(command, capture_output=True, text=True, check=True, env=environment, timeout=TIMEOUT_S)
    assert ps_result.stdout.startswith("web ")
