"""Tests access control of the proxy for a Docker daemon on TCP, and that `eval $(weave env)` selects the proxy."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.orphans import watched_hosts as watched_hosts
from tests.docker.proxied import TLS_ADDRESS, Proxied
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S

OPTIONS = "--name 7e:00:00:00:0d:01 --ipalloc-init consensus=1 --no-dns --plugin=false --no-detect-tls"
LOOK = 'eval $(weave env); echo "$DOCKER_HOST"; docker version -f "{{.Server.Os}}"'


@pytest.fixture
def host(docker: Proxied) -> Iterator[Proxied]:
    """A host without an agent, whose Docker listens on TCP with TLS."""
    docker.weave("stop")
    yield docker
    docker.weave("stop")
    docker.lab.launch("A")


def in_shell(docker: Proxied, script: str) -> subprocess.CompletedProcess[str]:
    told = {"DOCKER_HOST": TLS_ADDRESS, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(docker.folder)}
    environment = {**docker.lab.environment("A"), **told}
    command = docker.lab.command("A", "sh", "-c", script)
    return subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=TIMEOUT_S)


def test_proxy_without_a_server_certificate_listens_on_a_root_only_socket(host: Proxied) -> None:
    done = in_shell(host, f"weave launch {OPTIONS} && {LOOK}")
    _, address, system = done.stdout.split()
    assert address.startswith("unix://"), done.stderr
    assert system == "linux"
    assert "WARNING: only root can reach Docker" in done.stderr
    again = in_shell(host, f"eval $(weave env); weave stop; weave launch {OPTIONS} && {LOOK}")
    assert again.stdout.split()[1:] == [address, system], again.stderr


def test_proxy_with_a_server_certificate_requires_client_certificates(host: Proxied) -> None:
    _, *own = host.tls_options
    done = in_shell(host, f"weave launch {OPTIONS} --tls {' '.join(own)} && {LOOK}")
    assert done.stdout.split()[1:] == ["tcp://127.0.0.1:12375", "linux"], done.stderr
    refused = host.inside("-H", "tcp://127.0.0.1:12375", "--tls", "version", "-f", "{{.Server.Os}}")
    assert refused.returncode != 0
    assert "linux" not in refused.stdout


def test_proxy_listening_on_all_addresses_works_and_raises_an_alarm(host: Proxied) -> None:
    done = in_shell(host, f"weave launch {OPTIONS} -H tcp://0.0.0.0:12375")
    assert done.returncode == 0, done.stderr
    assert "WARNING: anyone who can reach tcp://0.0.0.0:12375" in done.stderr
    assert host.inside("-H", "tcp://127.0.0.1:12375", "version", "-f", "{{.Server.Os}}").stdout.strip() == "linux"
    assert "Alarm: anyone who can reach tcp://0.0.0.0:12375" in host.weave("status").stdout
