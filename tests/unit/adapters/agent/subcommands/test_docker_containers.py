"""Tests that Docker's containers keep working after `weave stop` and `weave reset`."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.agent.children.shims import install_shims
from adapters.agent.subcommands.docker_containers import release, restore_dns_servers
from adapters.shared.dns.container_resolv_conf import pointed, servers_of
from adapters.shared.docker.etc_hosts import hosts_text
from adapters.shared.docker.proxy import SHIM
from adapters.shared.options.settings import Settings
from core.defaults import DNS_SERVER
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.shared.canned_server import canned_server

ID = "e3" * 32


def with_container(directory: Path, action: Callable[[Settings], None], **fields: object) -> None:
    """Run an action against a Docker daemon with the container `web`, whose files are in `directory / ID`."""
    paths = {"HostsPath": str(directory / ID / "hosts"), "ResolvConfPath": str(directory / ID / "resolv.conf")}
    container = {"Id": ID, "Name": "/web", "Config": {"Hostname": "web", "Entrypoint": [SHIM]}, **paths, **fields}
    with canned_server(
        directory / "docker.sock", {"/containers/json": [{"Id": ID}], f"/containers/{ID}/json": container}
    ):
        action(host_settings(directory, f"--docker-api=unix://{directory}/docker.sock"))


@pytest.mark.parametrize(("action", "address"), [(restore_dns_servers, "10.32.0.7"), (release, "127.0.1.1")])
def test_running_container_gets_dockers_servers_back_and_resolves_its_own_name(
    tmp_path: Path, action: Callable[[Settings], None], address: str
) -> None:
    hosts, resolv_conf = tmp_path / ID / "hosts", tmp_path / ID / "resolv.conf"
    hosts.parent.mkdir()
    hosts.write_text(hosts_text("web", "", ["10.32.0.7"], is_left_to_dns=True))
    resolv_conf.write_text(pointed("nameserver 192.0.2.53\n", [DNS_SERVER], []))
    with_container(tmp_path, action, State={"Pid": os.getpid()})
    assert servers_of(resolv_conf.read_text()) == ["192.0.2.53"]
    assert [line.split() for line in hosts.read_text().splitlines() if not line.startswith("#")] == [[address, "web"]]


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"NetworkSettings": {"Networks": {"weave": {}}}}, "WARNING: container web is on the Docker network weave"),
        ({"HostConfig": {"Dns": [DNS_SERVER]}}, "WARNING: container web is configured to use weavenet's DNS server"),
        ({"HostConfig": {"Dns": [DNS_SERVER, "192.0.2.53"]}}, ""),
    ],
)
def test_reset_warns_about_containers_that_still_depend_on_weavenet(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], fields: dict[str, object], warning: str
) -> None:
    with_container(tmp_path, release, **fields)
    err = capsys.readouterr().err
    assert err.startswith(warning) if warning else err == ""


def test_shims_stop_waiting_even_if_docker_is_down(tmp_path: Path) -> None:
    install_shims(tmp_path / "shim", is_waiting=True)
    release(host_settings(tmp_path, f"--docker-api=unix://{tmp_path}/docker.sock"))
    assert (tmp_path / "shim/wait/w").read_bytes() == (tmp_path / "shim/no-wait/w").read_bytes()


@pytest.mark.parametrize("entrypoint", [SHIM, "/bin/sh"])
def test_shim_is_mentioned_only_if_a_container_needs_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], entrypoint: str
) -> None:
    install_shims(tmp_path / "shim", is_waiting=True)
    with_container(tmp_path, release, Config={"Entrypoint": [entrypoint]})
    assert ("through the proxy" in capsys.readouterr().out) == (entrypoint == SHIM)
