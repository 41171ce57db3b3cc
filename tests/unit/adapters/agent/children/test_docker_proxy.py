"""Tests the listeners and the shims that the agent prepares for the Docker proxy."""

import asyncio
import socket
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from adapters.agent.children.docker_proxy import open_listener
from adapters.agent.children.shims import install_shims
from adapters.shared.docker.proxy import ProxyError
from tests.unit.adapters.agent.children.docker_launch import LIMIT_S, Launch
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS


def test_new_proxy_takes_over_the_port_when_the_listen_address_changes(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        port = sock.getsockname()[1]

    async def scenario() -> None:
        async with asyncio.timeout(LIMIT_S):
            for host in ("localhost", "127.0.0.1"):
                launch = Launch(tmp_path, "--proxy", "--plugin=false", "-H", f"tcp://{host}:{port}")
                assert await launch.start() == "ok"
                _, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.close()
                await launch.close(is_final=host == "127.0.0.1")

    asyncio.run(scenario())


def test_socket_is_private_until_the_daemons_permissions_can_be_copied(tmp_path: Path) -> None:
    daemon, proxy = tmp_path / "docker.sock", tmp_path / "weave.sock"
    options = replace(OPTIONS, docker=f"unix://{daemon}")
    # Docker creates this directory at boot for a container that mounts the socket.
    proxy.mkdir()
    open_listener(f"unix://{proxy}", options).close()
    assert stat.filemode(proxy.stat().st_mode) == "srw-------"
    with socket.create_server(str(daemon), family=socket.AF_UNIX):
        daemon.chmod(0o660)
        open_listener(f"unix://{proxy}", options).close()
    assert stat.filemode(proxy.stat().st_mode) == "srw-rw----"


def test_port_in_use_is_reported_with_its_address() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        with pytest.raises(ProxyError, match=f"cannot listen on {address}: Address already in use"):
            open_listener(address, OPTIONS)


def test_shim_is_replaced_only_if_it_changes(tmp_path: Path) -> None:
    waiting, not_waiting = tmp_path / "wait/w", tmp_path / "no-wait/w"
    install_shims(tmp_path, is_waiting=True)
    inode = not_waiting.stat().st_ino
    assert waiting.read_bytes() != not_waiting.read_bytes()
    install_shims(tmp_path, is_waiting=False)
    assert (waiting.read_bytes(), not_waiting.stat().st_ino) == (not_waiting.read_bytes(), inode)
