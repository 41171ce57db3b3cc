"""Tests the options of the Docker proxy. `test_docker_access.py` tests who may connect to it."""

import socket
from pathlib import Path

import pytest

from adapters.shared import saved_config
from adapters.shared.docker.tls import Daemon, Tls
from adapters.shared.options import docker_proxy
from adapters.shared.options.docker_access import alarm_of
from adapters.shared.options.docker_proxy import ProxyOptions
from adapters.shared.options.settings import parse
from adapters.shared.options.values import SettingsError


def proxy_of(directory: Path, *args: str) -> ProxyOptions | None:
    env = {"DOCKER_HOST": f"unix://{directory}/docker.sock", "WEAVE_DATA_DIR": str(directory)}
    return parse(("--name=::1", *args), env).proxy


def test_only_a_socket_counts_as_a_running_daemon(tmp_path: Path) -> None:
    path = tmp_path / "docker.sock"
    path.mkdir()
    assert proxy_of(tmp_path) is None
    path.rmdir()
    with socket.create_server(str(path), family=socket.AF_UNIX):
        assert proxy_of(tmp_path).docker == f"unix://{path}"


def test_all_containers_waits_for_docker_and_cannot_do_without_it(tmp_path: Path) -> None:
    options = proxy_of(tmp_path, "--all-containers", "--proxy=false")
    assert (options.all_containers, options.listen) == (True, ())
    with pytest.raises(SettingsError, match="--all-containers requires Docker"):
        proxy_of(tmp_path, "--all-containers", "--docker-api=")


def test_repeated_listen_address_is_opened_once(tmp_path: Path) -> None:
    assert proxy_of(tmp_path, "-H", "unix:///b", "-H", "unix:///a", "-H", "unix:///b").listen == (
        "unix:///b",
        "unix:///a",
    )


@pytest.mark.parametrize("address", ["tcp://127.0.0.1", "tcp://127.0.0.1:65536", "127.0.0.1:12375"])
def test_tcp_address_needs_its_scheme_and_a_valid_port(tmp_path: Path, address: str) -> None:
    with pytest.raises(SettingsError, match="neither unix:///PATH nor tcp://HOST:PORT"):
        proxy_of(tmp_path, "-H", address)


@pytest.mark.parametrize("is_verifying", [None, False, True])
def test_unreadable_daemon_closes_tcp_unless_the_saved_settings_verify_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_verifying: bool | None
) -> None:
    saved = None if is_verifying is None else Tls(("/ca", "/cert", "/key"), is_verifying)
    monkeypatch.setattr(saved_config, "docker_tls", lambda _: saved)
    monkeypatch.setattr(docker_proxy, "running_daemon", lambda: Daemon(1, None, "daemon.json is invalid"))
    addresses = ("unix:///a", "tcp://127.0.0.1:12375")
    options = proxy_of(tmp_path, "-H", addresses[0], "-H", addresses[1])
    assert options.listen == (addresses if is_verifying else addresses[:1])
    assert ("daemon.json is invalid" in alarm_of(options)) == (not is_verifying)
    assert proxy_of(tmp_path, "-H", addresses[1], "--no-detect-tls").listen == addresses[1:]
