"""Tests that the proxy's listen and TLS options do not widen access to the Docker daemon, except on request."""

from pathlib import Path

import pytest

from adapters.shared.options.docker_access import alarm_of, notice_of
from adapters.shared.options.docker_proxy import ProxyOptions
from tests.unit.adapters.docker_proxy.create_requests import options

REMOTE = "tcp://h:2376"


@pytest.fixture
def certificates(tmp_path: Path) -> dict[str, str]:
    """The environment that makes the Docker CLI present a client certificate to the daemon."""
    for name in ("ca.pem", "cert.pem", "key.pem", "server.pem", "server-key.pem"):
        (tmp_path / name).touch()
    return {"DOCKER_HOST": REMOTE, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(tmp_path)}


def proxy_options(*args: str, env: dict[str, str] | None = None) -> ProxyOptions:
    parsed = options("--proxy", "--no-detect-tls", *args, env=env)
    assert parsed is not None
    return parsed


@pytest.mark.parametrize(
    ("address", "is_open"),
    [
        ("tcp://0.0.0.0:12375", True),
        ("tcp://:12375", True),
        ("tcp://[::]:12375", True),
        ("tcp://10.0.0.1:12375", True),
        ("tcp://host1:12375", True),
        ("tcp://127.0.0.1:12375", False),
        ("tcp://127.1.2.3:12375", False),
        ("tcp://localhost:12375", False),
        ("tcp://[::1]:12375", False),
        ("unix:///x.sock", False),
    ],
)
def test_non_loopback_listen_address_is_accepted_but_raises_an_alarm(address: str, is_open: bool) -> None:
    parsed = proxy_options("-H", "unix:///y.sock", "-H", address)
    assert parsed.listen == ("unix:///y.sock", address)
    assert (address in alarm_of(parsed)) == bool(alarm_of(parsed)) == is_open


def test_public_listener_raises_no_alarm_only_with_tlsverify(certificates: dict[str, str]) -> None:
    directory = certificates["DOCKER_CERT_PATH"]
    server_cert = (f"--tlscert={directory}/server.pem", f"--tlskey={directory}/server-key.pem")
    wildcard = ("-H", "tcp://0.0.0.0:12375")
    assert not alarm_of(proxy_options(*wildcard, "--tlsverify", f"--tlscacert={directory}/ca.pem", *server_cert))
    assert alarm_of(proxy_options(*wildcard, "--tls", *server_cert)), "TLS without verification admits any client"


def test_proxy_requires_client_certificates_if_the_daemon_does(certificates: dict[str, str]) -> None:
    directory = certificates["DOCKER_CERT_PATH"]
    server_cert = (f"{directory}/server.pem", f"{directory}/server-key.pem")
    parsed = proxy_options("--tls", f"--tlscert={server_cert[0]}", f"--tlskey={server_cert[1]}", env=certificates)
    assert parsed.listen == ("tcp://127.0.0.1:12375",)
    assert (parsed.tls, parsed.tls_verify) == ((f"{directory}/ca.pem", *server_cert), True)
    assert not alarm_of(parsed)
    assert not notice_of(parsed)


def test_proxy_for_a_tls_daemon_defaults_to_a_unix_socket_without_a_certificate(certificates: dict[str, str]) -> None:
    parsed = proxy_options(env=certificates)
    assert parsed.listen == ("unix:///run/w/weave.sock",)
    assert "--tlscert" in notice_of(parsed)
    assert not alarm_of(parsed)
    explicit = proxy_options("-H", "tcp://127.0.0.1:12375", env=certificates)
    assert explicit.listen == ("tcp://127.0.0.1:12375",)
    assert REMOTE in alarm_of(explicit), "local users need no certificate, although the daemon requires one"
    assert not notice_of(proxy_options(env={"DOCKER_HOST": "tcp://h:2375"}))
    assert not notice_of(proxy_options())
