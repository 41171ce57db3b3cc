"""Defines the paths and names that the CLI and the agent share while a host is migrated from Weave Net."""

from pathlib import Path

GATEWAY_CONTAINER = "weave-gateway"
"""The name of the migration gateway's Docker container, and of its Docker network."""


def migration_directory(data: Path) -> Path:
    """Return the directory with the state of this host's migration."""
    return data / "weave-net"


def gateway_socket(data: Path) -> Path:
    """Return the socket of the gateway's HTTP API. Its directory exists only on the host that runs the gateway."""
    return migration_directory(data) / "gateway" / "api.sock"


def node_state_file(data: Path) -> Path:
    """Return the file with the state of a Kubernetes node's migration."""
    return migration_directory(data) / "node.json"
