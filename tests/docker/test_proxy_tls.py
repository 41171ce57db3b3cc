"""Tests the Docker API proxy with TLS towards both the client and the daemon, and with several listen addresses."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.orphans import watched_hosts as watched_hosts
from tests.docker.proxied import BARE, TLS_ADDRESS, Proxied, run
from tests.support.busybox import IMAGE
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S

ADDRESSES = ("tcp://127.0.0.1:12376", "tcp://127.0.0.1:12377")
DATA = bytes(range(256)) * 4096


@pytest.mark.parametrize("told", [(), ("DOCKER_TLS=1",)], ids=["without TLS", "without a certificate"])
def test_launch_fails_if_the_tls_handshake_with_the_daemon_fails(
    docker: Proxied, tmp_path: Path, told: tuple[str, ...]
) -> None:
    env = (f"DOCKER_HOST={TLS_ADDRESS}", f"DOCKER_CERT_PATH={tmp_path}", f"WEAVE_RUNTIME_DIR={tmp_path}", *told)
    done = docker.lab.run("A", "env", *env, "weave", "launch", "--no-detect-tls", timeout_s=TIMEOUT_S)
    assert done.returncode == 1
    assert "set DOCKER_TLS_VERIFY and DOCKER_CERT_PATH" in done.stderr


@pytest.fixture(scope="module")
def secured(docker: Proxied, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, ...]]:
    """Launch an agent that detects the daemon's TLS settings; yield its proxy's additional listen addresses."""
    second = f"unix://{tmp_path_factory.mktemp('second')}/second.sock"
    docker.weave("stop")
    words = ["--name", "7e:00:00:00:0d:01", "--ipalloc-init", "consensus=1", "--no-dns", "--plugin=false"]
    words += ["--docker-api", TLS_ADDRESS]
    words += [word for address in (docker.proxy, second, *ADDRESSES) for word in ("-H", address)]
    launched = docker.weave("launch", *words)
    assert launched.returncode == 0, launched.stderr
    yield (second, *ADDRESSES)
    docker.weave("stop")
    docker.lab.launch("A")


def test_attachment_and_streams_work_with_a_tls_daemon(docker: Proxied, secured: tuple[str, ...]) -> None:
    assert "ethwe" in run(docker, "--rm", BARE)
    assert docker.piped("run", "--rm", "-i", "--net=none", IMAGE, "cat", data=DATA) == DATA
    assert docker.piped("run", "--rm", "-i", "--net=none", IMAGE, "wc", "-c", data=DATA).split() == [b"%d" % len(DATA)]
    assert docker.piped("load", data=docker.piped("save", IMAGE, data=b"")).startswith(b"Loaded image")


def test_client_with_a_certificate_is_accepted_on_every_listen_address(
    docker: Proxied, secured: tuple[str, ...]
) -> None:
    second, *over_tcp = secured
    for address in over_tcp:
        client = ("-H", address, "--tlsverify", *docker.tls_options)
        done = docker.inside(*client, "run", "--rm", "--net=none", BARE)
        assert "ethwe" in done.stdout, done.stderr
    assert docker.inside("-H", second, "version").returncode == 0
    client = ("docker", "-H", over_tcp[0], "--tlsverify", *docker.tls_options)
    command = docker.lab.command("A", *client, "run", "--rm", "-i", "--net=none", IMAGE, "cat")
    assert subprocess.run(command, input=DATA, capture_output=True, check=True, timeout=TIMEOUT_S).stdout == DATA


def test_client_without_a_certificate_is_rejected(docker: Proxied, secured: tuple[str, ...]) -> None:
    ca, *_ = docker.tls_options
    for words in ((), ("--tls",), ("--tlsverify", ca)):
        refused = docker.inside("-H", ADDRESSES[0], *words, "version", "-f", "{{.Server.Version}}")
        assert refused.returncode != 0, words
        assert not refused.stdout.strip()


def test_weave_cli_uses_dockers_tls_environment_variables(docker: Proxied) -> None:
    run(docker, "-d", "--name", "web", IMAGE, "sleep", "1000")
    told = {"DOCKER_HOST": TLS_ADDRESS, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(docker.folder)}
    command = docker.lab.command("A", "weave", "ps", "web")
    environment = {**docker.lab.environment("A"), **told}
    shown = subprocess.run(command, capture_output=True, text=True, check=True, env=environment, timeout=TIMEOUT_S)
    assert shown.stdout.startswith("web ")
