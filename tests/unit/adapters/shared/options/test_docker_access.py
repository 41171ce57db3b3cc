"""Tests that the proxy's listen and TLS options do not widen access to the Docker daemon, except on request."""

from __future__ import annotations

from pathlib import Path

import pytest

from adapters.shared.options.docker_access import alarm_of, notice_of
from adapters.shared.options.docker_proxy import ProxyOptions
from tests.unit.adapters.docker_proxy.test_rewrite_create import options

REMOTE = "tcp://h:2376"


@pytest.fixture
def certificates(tmp_path: Path) -> dict[str, str]:
    """The environment that makes the Docker CLI present a client certificate to the daemon."""
    for name in ("ca.pem", "cert.pem", "key.pem", "server.pem", "server-key.pem"):
        (tmp_path / name).touch()
    return {"DOCKER_HOST": REMOTE, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(tmp_path)}


def made(*words: str, env: dict[str, str] | None = None) -> ProxyOptions:
    found = options("--proxy", "--no-detect-tls", *words, env=env)
    assert found is not None
    return found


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
    found = made("-H", "unix:///y.sock", "-H", address)
    assert found.listen == ("unix:///y.sock", address)
    assert (address in alarm_of(found)) == bool(alarm_of(found)) == is_open


def test_public_listener_raises_no_alarm_only_with_tlsverify(certificates: dict[str, str]) -> None:
    folder = certificates["DOCKER_CERT_PATH"]
    own = (f"--tlscert={folder}/server.pem", f"--tlskey={folder}/server-key.pem")
    everywhere = ("-H", "tcp://0.0.0.0:12375")
    assert not alarm_of(made(*everywhere, "--tlsverify", f"--tlscacert={folder}/ca.pem", *own))
    assert alarm_of(made(*everywhere, "--tls", *own)), "TLS alone lets in everybody"


def test_proxy_requires_client_certificates_if_the_daemon_does(certificates: dict[str, str]) -> None:
    folder = certificates["DOCKER_CERT_PATH"]
    own = (f"{folder}/server.pem", f"{folder}/server-key.pem")
    found = made("--tls", f"--tlscert={own[0]}", f"--tlskey={own[1]}", env=certificates)
    assert found.listen == ("tcp://127.0.0.1:12375",)
    assert (found.tls, found.tls_verify) == ((f"{folder}/ca.pem", *own), True)
    assert not alarm_of(found)
    assert not notice_of(found)


def test_proxy_for_a_tls_daemon_defaults_to_a_unix_socket_without_a_certificate(certificates: dict[str, str]) -> None:
    found = made(env=certificates)
    assert found.listen == ("unix:///run/w/weave.sock",)
    assert "--tlscert" in notice_of(found)
    assert not alarm_of(found)
    typed = made("-H", "tcp://127.0.0.1:12375", env=certificates)
    assert typed.listen == ("tcp://127.0.0.1:12375",)
    assert REMOTE in alarm_of(typed), "local users need no certificate, and the daemon wants one"
    assert not notice_of(made(env={"DOCKER_HOST": "tcp://h:2375"}))
    assert not notice_of(made())
