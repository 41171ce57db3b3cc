"""Tests the repair of the line that Docker 28 writes to a container's /etc/hosts."""

from pathlib import Path

import pytest

from adapters.docker_plugin import hosts_files
from adapters.docker_plugin.hosts_files import HostsFiles
from tests.unit.adapters.agent.loop_harness import run

CONTAINER = "c" * 64
OTHERS = "127.0.0.1\tlocalhost\n::ffff:10.48.0.20\tadded-by-the-user\n"


def entries(file: Path) -> str:
    return "".join(line for line in file.read_text().splitlines(keepends=True) if not line.startswith("#"))


@pytest.mark.parametrize("plugin", ["running", "restarted", "full"])
def test_the_line_is_repaired_and_leaves_with_its_endpoint(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, plugin: str
) -> None:
    file = tmp_path / "containers" / CONTAINER / "hosts"
    file.parent.mkdir(parents=True)
    file.write_text(f"{OTHERS}::ffff:10.48.0.2\tweb\n::ffff:10.49.0.2\tweb\n")
    monkeypatch.setattr(hosts_files, "REMEMBERED_MAX", 1 if plugin == "full" else 2)

    async def test() -> None:
        files = HostsFiles(pytest.fail)
        for endpoint, address in (("first", "10.48.0.2"), ("second", "10.49.0.2")):
            files.created(endpoint, address)
            files.joined(endpoint, str(tmp_path), CONTAINER)
            await files.repair(endpoint)
            await files.repair(endpoint)
        assert entries(file) == f"{OTHERS}10.48.0.2\tweb\n10.49.0.2\tweb\n"
        files = HostsFiles(pytest.fail) if plugin == "restarted" else files
        await files.remove("first", str(tmp_path))
        assert entries(file) == f"{OTHERS}10.49.0.2\tweb\n"
        await files.remove("second", str(tmp_path))
        assert file.read_text() == OTHERS

    run(test)


def test_only_a_file_that_exists_and_cannot_be_changed_is_logged(tmp_path: Path) -> None:
    async def test() -> None:
        logged: list[str] = []
        files = HostsFiles(lambda _level, text: logged.append(text))
        files.created("first", "10.48.0.2")
        files.joined("first", str(tmp_path), CONTAINER)
        await files.repair("first")
        assert logged == []
        (tmp_path / "containers" / CONTAINER / "hosts").mkdir(parents=True)
        await files.repair("first")
        assert len(logged) == 1

    run(test)
