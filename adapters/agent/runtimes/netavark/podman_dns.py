"""Finds the DNS servers that the user gave a Podman container with `--dns`.

When a network returns a DNS server, Podman 5 writes only that one into `resolv.conf`, and expects it to forward to the
user's servers. Netavark does not pass them to plugins, and `podman inspect` would wait for the container's lock. So
they are read from the SQLite database of the Podman process that called the plugin. Source: addResolvConf in
libpod/container_internal_common.go, and libpod/sqlite_state_internal.go.
"""

import contextlib
import ipaddress
import json
import os
import sqlite3
from pathlib import Path

from adapters.shared.proc_stat import read_stat

DATABASE = "db.sql"
ANCESTORS_MAX = 4
"""Podman runs netavark, which runs the plugin; either may be behind a wrapper script."""
BUSY_TIMEOUT_S = 2.0


def user_dns_servers(plugin_pid: int, container: str) -> list[str]:
    """Return the servers of a container, by id; none if the database cannot be read, as with BoltDB. Blocks."""
    try:
        database = _database_of_ancestor(plugin_pid)
        if database is None:
            return []
        uri = f"{database.as_uri()}?mode=ro"
        with contextlib.closing(sqlite3.connect(uri, timeout=BUSY_TIMEOUT_S, uri=True)) as reader:
            (config,) = reader.execute("SELECT JSON FROM ContainerConfig WHERE ID = ?", (container,)).fetchone()
        return [str(ipaddress.ip_address(server)) for server in json.loads(config).get("dnsServer") or ()]
    except OSError, sqlite3.Error, ValueError, TypeError, AttributeError:
        # The container then uses our server alone, which forwards to the host's servers.
        return []


def _database_of_ancestor(pid: int) -> Path | None:
    """Return the database that an ancestor of a process has open. Raises: OSError."""
    for _ in range(ANCESTORS_MAX):
        pid = read_stat(pid).parent
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            # Descriptors are closed while they are listed.
            with contextlib.suppress(FileNotFoundError):
                path = Path(os.readlink(descriptor))
                if path.name == DATABASE:
                    return path
    return None
