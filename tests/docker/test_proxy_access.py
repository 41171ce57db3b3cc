"""Tests access control of the proxy for a Docker daemon on TCP, and that `eval $(weave env)` selects the proxy."""

import subprocess
from collections.abc import Iterator

import pytest

from tests.docker.orphans import checked_hosts as checked_hosts
from tests.docker.orphans import no_orphans as no_orphans
from tests.docker.proxied import TLS_ADDRESS, Proxied
from tests.support.docker_daemon import pytestmark as pytestmark
from tests.support.timeouts import TIMEOUT_S

OPTIONS = "--name 7e:00:00:00:0d:01 --ipalloc-init consensus=1 --no-dns --plugin=false --no-detect-tls"
QUERY_PROXY = 'eval $(weave env); echo "$DOCKER_HOST"; docker version -f "{{.Server.Os}}"'


@pytest.fixture
def host(docker: Proxied) -> Iterator[Proxied]:
    """A host without an agent, whose Docker listens on TCP with TLS."""
    docker.weave("stop")
    yield docker
    docker.weave("stop")
    docker.lab.launch("A")


def in_shell(docker: Proxied, script: str) -> subprocess.CompletedProcess[str]:
    tls_variables = {"DOCKER_HOST": TLS_ADDRESS, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(docker.directory)}
    environment = {**docker.lab.environment("A"), **tls_variables}
    command = docker.lab.command("A", "sh", "-c", script)
    return subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=TIMEOUT_S)


def test_proxy_without_a_server_certificate_listens_on_a_root_only_socket(host: Proxied) -> None:
    result = in_shell(host, f"weave launch {OPTIONS} && {QUERY_PROXY}")
    _, address, system = result.stdout.split()
    assert address.startswith("unix://"), result.stderr
    assert system == "linux"
    assert "WARNING: only root can reach Docker" in result.stderr
    again = in_shell(host, f"eval $(weave env); weave stop; weave launch {OPTIONS} && {QUERY_PROXY}")
    assert again.stdout.split()[1:] == [address, system], again.stderr


def test_proxy_with_a_server_certificate_requires_client_certificates(host: Proxied) -> None:
    _, *certificate_options = host.tls_options
    result = in_shell(host, f"weave launch {OPTIONS} --tls {' '.join(certificate_options)} && {QUERY_PROXY}")
    assert result.stdout.split()[1:] == ["tcp://127.0.0.1:12375", "linux"], result.stderr
    refused = host.run_in_netns("-H", "tcp://127.0.0.1:12375", "--tls", "version", "-f", "{{.Server.Os}}")
    assert refused.returncode != 0
    assert "linux" not in refused.stdout


def test_proxy_listening_on_all_addresses_works_and_raises_an_alarm(host: Proxied) -> None:
    result = in_shell(host, f"weave launch {OPTIONS} -H tcp://0.0.0.0:12375")
    assert result.returncode == 0, result.stderr
    assert "WARNING: anyone who can reach tcp://0.0.0.0:12375" in result.stderr
    assert host.run_in_netns("-H", "tcp://127.0.0.1:12375", "version", "-f", "{{.Server.Os}}").stdout.strip() == "linux"
    assert "Alarm: anyone who can reach tcp://0.0.0.0:12375" in host.weave("status").stdout
