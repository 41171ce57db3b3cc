"""Tests the discovery socket, and the list of containers that its process receives."""

import asyncio
import json
import socket
import stat
from pathlib import Path

from adapters.agent.children.discovery import DiscoverySocket
from adapters.shared.options.discovery import DiscoveryOptions
from core.containers.description import ListedContainer
from core.effects import ListContainers
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.loop_harness import run


def socket_at(path: Path) -> DiscoverySocket:
    return DiscoverySocket(DiscoveryOptions(("traefik.",), path), host_settings(path.parents[1]), print, print)


def container(ident: str) -> ListedContainer:
    return ListedContainer(ident, ident, "ready", (("weave", "10.32.0.7/12"),), (("traefik.enable", "true"),), ())


def test_directories_that_docker_has_created_for_a_mount_are_corrected(tmp_path: Path) -> None:
    path = tmp_path / "d" / "docker.sock"
    path.mkdir(parents=True)
    path.parent.chmod(0o755)
    with socket_at(path).open_sockets({})[str(path)]:
        assert (stat.filemode(path.parent.stat().st_mode), stat.filemode(path.stat().st_mode)) == (
            "drwxr-x---",
            "srw-rw-rw-",
        )


def test_inherited_listener_is_reused_only_while_its_file_exists(tmp_path: Path) -> None:
    path = tmp_path / "d" / "docker.sock"
    part = socket_at(path)
    with part.open_sockets({})[str(path)] as first:
        assert part.open_sockets({str(path): first}) == {str(path): first}
        path.unlink()
        with part.open_sockets({str(path): first})[str(path)] as second:
            assert second is not first


def test_process_gets_the_whole_list_first_and_then_merged_changes(tmp_path: Path) -> None:
    async def test() -> None:
        async def next_line() -> tuple[bool, list[str], list[str]]:
            is_full_sync, rows, removed = json.loads(await reader.readline())
            return is_full_sync, [row[0] for row in rows], removed

        part, (agent, process) = socket_at(tmp_path / "d" / "docker.sock"), socket.socketpair()
        update = part.effects()[ListContainers]
        reader, writer = await asyncio.open_connection(sock=process)
        with agent:
            following = asyncio.create_task(part._follow(agent))
            assert dict(part.entry().lines)["Containers"] == "catching up"
            update(ListContainers(updated=(container("a"), container("b")), removed=()))
            assert await next_line() == (True, ["a", "b"], [])
            update(ListContainers(updated=(container("b"), container("c")), removed=()))
            update(ListContainers(updated=(), removed=("b",)))
            assert await next_line() == (False, ["c"], ["b"])
            writer.close()
            await following

    run(test)
