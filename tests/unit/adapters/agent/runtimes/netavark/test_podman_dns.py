"""Tests reading a container's `--dns` servers from the database that the calling Podman has open."""

import contextlib
import sqlite3
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.agent.runtimes.netavark.podman_dns import user_dns_servers


@pytest.fixture
def plugin_pid() -> Iterator[int]:
    """A child of this process, which stands in for Podman."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as plugin:
        yield plugin.pid


@pytest.mark.parametrize(
    ("container", "stored", "servers"),
    [
        ("web", '{"dnsServer": ["192.0.2.53", "FD00::0053"]}', ["192.0.2.53", "fd00::53"]),
        ("other", '{"dnsServer": ["192.0.2.53"]}', []),
        ("web", '{"dnsServer": null}', []),
        ("web", '{"dnsServer": ["ns.example"]}', []),
        ("web", "[]", []),
    ],
)
def test_servers_are_returned_only_for_a_valid_entry_of_the_container(
    tmp_path: Path, plugin_pid: int, container: str, stored: str, servers: list[str]
) -> None:
    with contextlib.closing(sqlite3.connect(tmp_path / "db.sql", isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = OFF")
        database.execute("CREATE TABLE ContainerConfig (ID TEXT, JSON TEXT)")
        database.execute("INSERT INTO ContainerConfig VALUES ('web', ?)", (stored,))
        assert user_dns_servers(plugin_pid, container) == servers
